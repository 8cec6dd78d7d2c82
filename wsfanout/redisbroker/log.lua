-- The operations on logs. One call carries out many requests of one kind, and returns a reply for
-- each, followed by the replication ID. Hubs of every version share the formats below.
--
-- A log is one list, so Redis evicts, moves or loses it as a whole. Its first element is a header,
-- and the others are the entries. The header has these fields:
--
--   server  40 bytes: the replication ID of the server that began the epoch
--   stamp   a double: the Unix minute in which the TTL was last set
--   name    40 bytes: the origin and the epoch
--   base    a double: the number of entries that have been removed
--
-- An epoch is a Log.ID of 20 hexadecimal digits, of which 11 are its start in Unix milliseconds.
-- The origin is the first epoch, and tells this log's IDs from those of a lost one. A position is a
-- name and a decimal number. The key of an ID holds the position of its entry.
local HEADER = '<c40dc40d'

local KEYS, ARGV, call, sub, format, decode = KEYS, ARGV, redis.call, string.sub, string.format, struct.unpack
local keep, nonce = tonumber(ARGV[3]), ARGV[4]
local k, a = 1, 5 -- the next elements of KEYS and ARGV

-- A server has a new replication ID after a restart or a promotion, when it may lack writes.
local info = call('INFO', 'replication')
local _, found = string.find(info, 'master_replid:', 1, true)
if not found then
  return redis.error_reply('ERR INFO replication has no master_replid')
end
local server, time = sub(info, found + 1, found + 40), call('TIME')
local now, minute = time[1] * 1000 + math.floor(time[2] / 1000), math.floor(time[1] / 60)

local key, name, base -- of the open log

local function saveHeader()
  call('LSET', key, '0', struct.pack(HEADER, server, minute, name, base))
end

-- open reads the header of key. It creates the log or moves it to a new epoch if necessary.
local function open(newEpoch)
  local header, writer, stamp = call('LINDEX', key, '0')
  if header then
    writer, stamp, name, base = decode(HEADER, header)
  end
  if newEpoch or writer ~= server then
    local epoch = format('%011x', now) .. sub(redis.sha1hex(nonce .. server .. (header or '')), 1, 9)
    if header and sub(call('LINDEX', key, '-1'), 1, 20) == sub(name, 21) then
      -- The entries name their epochs, so they can stay. The next one marks the possible loss.
      name = sub(name, 1, 20) .. epoch
      call('SPUBLISH', key, format('%d ', base + call('RPUSH', key, epoch) - 1) .. epoch)
    else
      if call('DEL', key) == 1 then
        call('SPUBLISH', key, 'lost') -- A message that is no entry makes the followers read.
      end
      name, base = epoch .. epoch, 0
      call('RPUSH', key, '')
    end
  elseif stamp == minute then
    return
  end
  saveHeader()
  call('PEXPIRE', key, format('%d', ARGV[2] + 60000))
end

-- push appends an entry unless its ID is known, and returns its position.
local function push(idKey, idTTL, data)
  local count = call('RPUSH', key, data) - 1
  local number = format('%d', base + count)
  local position = name .. number
  local known = call('SET', idKey, position, 'NX', 'GET', 'PX', idTTL)
  if known and sub(known, 1, 20) == sub(name, 1, 20) then
    call('RPOP', key)
    return known
  elseif known then
    call('SET', idKey, position, 'PX', idTTL)
  end
  call('SPUBLISH', key, number .. ' ' .. data)
  if count > keep * 1.25 then
    call('LTRIM', key, count - keep, '-1')
    base = base + count - keep
    saveHeader()
  end
  return position
end

local operations = {}

-- Keys: the log and n IDs. Arguments: n, the TTL of the IDs, and n entries.
-- Reply: the positions, separated by spaces.
function operations.sequence()
  local n, epoch = ARGV[a] + 0, sub(name, 21)
  local reply = push(KEYS[k + 1], ARGV[a + 1], epoch .. ARGV[a + 2])
  if n > 1 then
    local all = {reply}
    for i = 2, n do
      all[i] = push(KEYS[k + i], ARGV[a + 1], epoch .. ARGV[a + 1 + i])
    end
    reply = table.concat(all, ' ')
  end
  k, a = k + 1 + n, a + 2 + n
  return reply
end

-- Keys: the log and an ID. Arguments: the expected epoch and last number, the TTL and the entry.
-- Reply: nothing at a conflict, or else the number and, for a duplicate, its entry.
function operations.append()
  local idKey, epoch, after, idTTL, data = KEYS[k + 1], unpack(ARGV, a, a + 3)
  k, a = k + 2, a + 4
  local last = base + call('LLEN', key) - 1
  if epoch ~= sub(name, 21) or tonumber(after) ~= last then
    return {}
  end
  local number = tonumber(sub(push(idKey, idTTL, data), 41))
  if number > last then
    return {number}
  end
  return {number, number > base and call('LINDEX', key, number - base) or ''}
end

-- Key: the log. Argument: the number after which to read, or -1 for the last entry.
-- Reply: the epoch, the base, the last number, and the entries up to that.
function operations.read()
  local after, count = tonumber(ARGV[a]), call('LLEN', key) - 1
  k, a = k + 1, a + 1
  local first = math.max(1, after < 0 and count or after - base + 1)
  return {sub(name, 21), base, base + count, first <= count and call('LRANGE', key, first, '-1') or {}}
end

-- Key: the log. Argument: the age in milliseconds of a write that another server acknowledged.
function operations.doubt()
  if now - ARGV[a] >= tonumber(sub(name, 21, 31), 16) then
    open(true)
  end
  k, a = k + 1, a + 1
  return 1
end

local operation, replies = operations[ARGV[1]], {}
while KEYS[k] do
  key = KEYS[k]
  open()
  replies[#replies + 1] = operation()
end
replies[#replies + 1] = server
return replies
