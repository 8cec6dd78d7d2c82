-- The operations on logs. One call carries out many requests of one kind, and returns a reply for
-- each, followed by the replication ID. Hubs of every version share the formats below.
--
-- A log is one list, so Redis evicts, moves or loses it as a whole. Its first element is a header,
-- and the others are the entries. The header has these fields:
--
--   server  40 bytes: the replication ID of the server that continues the epoch
--   stamp   a double: the Unix minute in which the TTL was last set
--   name    40 bytes: the origin and the epoch
--   base    a double: the number of entries that have been removed
--
-- A header that version 0.1.2 has stored lacks the other fields:
--
--   process   20 bytes: the result of identify on that server
--   outlived  20 bytes: the start of the replication ID that the epoch last outlived, or NONE
--   previous  20 bytes: the epoch that a change of the server ended, or NONE
--   reached   a double: the last number that the log had when its epoch began
--   groups    the rest: for a topic with limits, a GROUP for each run of entries that are removed
--             together. It holds the last number, the bytes, and the expiry in Unix milliseconds.
--
-- An epoch is a Log.ID of 20 hexadecimal digits, of which 11 are its start in Unix milliseconds.
-- The origin is the first epoch, and tells this log's IDs from those of a lost one. A position is a
-- name and a decimal number. The key of an ID holds the position of its entry.
local HEADER, EXTENSION = '<c40dc40d', '<c20c20c20d' -- 96 and 68 bytes
local GROUP, GROUP_SIZE, NONE = '<ddd', 24, '--------------------'
local GROUPS = 8 -- A group takes at most this fraction of a limit, unless it is a single entry.

local KEYS, ARGV, call, sub, format, decode = KEYS, ARGV, redis.call, string.sub, string.format, struct.unpack
local keep, nonce = tonumber(ARGV[3]), ARGV[4]
local k, a = 1, 6 -- the next elements of KEYS and ARGV

if ARGV[1] == 'trial' then -- The server's errors do not always name the command.
  call = function(command, ...)
    local reply = redis.pcall(command, ...)
    if type(reply) == 'table' and reply.err then
      error({err = 'ERR the server refuses ' .. command .. ' in scripts: ' .. reply.err})
    end
    return reply
  end
end

local function readInfo(section) -- fence.go explains when the client passes it in.
  return ARGV[5] ~= '' and ARGV[5] or call('INFO', section)
end

-- The data cannot show a loss, because an old snapshot looks like a log to which nothing was added.
-- But a log loses its end only when a server loads it from disk or from another server. The server
-- then has a new replication ID by the time it accepts writes.
local info = readInfo('replication')
local _, found = string.find(info, 'master_replid:', 1, true)
if not found then
  return redis.error_reply('ERR INFO replication has no master_replid')
end
local server, time = sub(info, found + 1, found + 40), call('TIME')
local now, minute = time[1] * 1000 + math.floor(time[2] / 1000), math.floor(time[1] / 60)

-- A master also changes its ID when it creates or frees its backlog, as for a backup. It has then lost
-- nothing: it is the same process, has received nothing as a replica, and has no second ID, which a
-- promotion would leave. identify returns a hash of the first two facts, or NONE.
local identity
local function identify()
  if not identity then
    local run = string.match(readInfo('server'), 'run_id:%x+')
    local received = string.match(readInfo('stats'), 'total_net_repl_input_bytes:%d+')
    identity = run and received and sub(redis.sha1hex(run .. received), 1, 20) or NONE
  end
  return identity
end

local key, name, base, process, outlived, previous, reached, groups -- of the open log
local maxAge, maxBytes = 0, 0 -- of the request; 0 means no limit

local function saveHeader()
  call('LSET', key, '0', struct.pack(HEADER, server, minute, name, base) ..
    struct.pack(EXTENSION, process, outlived, previous, reached) .. groups)
end

-- discard removes the entries up to a number. The caller must save the header, which goes with them.
local function discard(number)
  if number > base then
    call('LTRIM', key, number - base, '-1')
    base = number
  end
end

-- account adds a new entry to the groups.
local function account(number, size)
  local expiry, step = math.huge, math.ceil(maxAge / GROUPS)
  if maxAge > 0 then
    expiry = math.ceil((now + maxAge) / step) * step
  end
  if groups ~= '' then
    local _, bytes, groupExpiry = decode(GROUP, sub(groups, -GROUP_SIZE))
    if groupExpiry == expiry and (maxBytes == 0 or bytes + size <= maxBytes / GROUPS) then
      groups, size = sub(groups, 1, -GROUP_SIZE - 1), bytes + size
    end
  end
  groups = groups .. struct.pack(GROUP, number, size, expiry)
end

-- enforce removes the groups that exceed a limit, and saves the header. The newest entry stays,
-- because hubs take their position from it.
local function enforce()
  local total = 0
  for i = #groups - GROUP_SIZE + 1, 1, -GROUP_SIZE do
    local number, bytes, expiry = decode(GROUP, groups, i)
    total = total + bytes
    if number <= base or expiry <= now or maxBytes > 0 and total > maxBytes then
      discard(math.min(number, base + call('LLEN', key) - 2))
      groups = sub(groups, number > base and i or i + GROUP_SIZE)
      break
    end
  end
  saveHeader()
end

-- open reads the header of key. It creates the log or moves it to a new epoch if necessary.
local function open(newEpoch)
  local header, writer, stamp = call('LINDEX', key, '0')
  if header then
    writer, stamp, name, base = decode(HEADER, header)
    groups = sub(header, 165)
    if #header > 96 then
      process, outlived, previous, reached = decode(EXTENSION, header, 97)
    else
      process, outlived, previous, reached, stamp = NONE, NONE, NONE, 0, nil
    end
    if writer ~= server and process ~= NONE and process == identify() and string.find(info, 'master_replid2:0+%s') then
      outlived, writer, stamp = sub(writer, 1, 20), server, nil
    end
  end
  if newEpoch or writer ~= server then
    local epoch = format('%011x', now) .. sub(redis.sha1hex(nonce .. server .. (header or '')), 1, 9)
    outlived, previous = NONE, header and not newEpoch and sub(name, 21) or NONE
    reached = header and base + call('LLEN', key) - 1 or 0
    if header and sub(call('LINDEX', key, '-1'), 1, 20) == sub(name, 21) then
      -- The entries name their epochs, so they can stay. The next one marks the possible loss.
      name = sub(name, 1, 20) .. epoch
      call('SPUBLISH', key, format('%d ', base + call('RPUSH', key, epoch) - 1) .. epoch)
    else
      if call('DEL', key) == 1 then
        call('SPUBLISH', key, 'lost') -- A message that is no entry makes the followers read.
      end
      name, base, groups = epoch .. epoch, 0, ''
      call('RPUSH', key, '')
    end
  elseif stamp == minute then
    return
  end
  process = identify()
  saveHeader()
  call('PEXPIRE', key, format('%d', ARGV[2] + 60000))
end

-- push appends an entry unless its ID is known, and returns its position, which is followed by
-- '=' for a known ID.
local function push(idKey, idTTL, data)
  local count = call('RPUSH', key, data) - 1
  local number = format('%d', base + count)
  local position = name .. number
  local known = call('SET', idKey, position, 'NX', 'GET', 'PX', idTTL)
  if known and sub(known, 1, 20) == sub(name, 1, 20) then
    call('RPOP', key)
    return known .. '='
  elseif known then
    call('SET', idKey, position, 'PX', idTTL)
  end
  call('SPUBLISH', key, number .. ' ' .. data)
  if maxAge + maxBytes > 0 then
    account(base + count, #data)
  end
  if count > keep * 1.25 then
    discard(base + count - keep)
    saveHeader()
  end
  return position
end

local operations = {}

-- Keys: the log and n IDs. Arguments: n, the TTL of the IDs, maxAge, maxBytes, and n entries.
-- Reply: the results of push, separated by spaces.
function operations.sequence()
  local n, epoch = ARGV[a] + 0, sub(name, 21)
  maxAge, maxBytes = ARGV[a + 2] + 0, ARGV[a + 3] + 0
  local reply = push(KEYS[k + 1], ARGV[a + 1], epoch .. ARGV[a + 4])
  if n > 1 then
    local all = {reply}
    for i = 2, n do
      all[i] = push(KEYS[k + i], ARGV[a + 1], epoch .. ARGV[a + 3 + i])
    end
    reply = table.concat(all, ' ')
  end
  if groups ~= '' then
    enforce()
  end
  k, a = k + 1 + n, a + 4 + n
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
  local number = tonumber(string.match(push(idKey, idTTL, data), '%d+', 41))
  if number > last then
    return {number}
  end
  return {number, number > base and call('LINDEX', key, number - base) or ''}
end

-- Key: the log. Arguments: the number after which to read, and the most entries, or 0 for all.
-- Reply: the epoch, the base, the last number, the entries, and unless it is NONE, previous with reached.
function operations.read(toEnd)
  if groups ~= '' and select(3, decode(GROUP, groups)) <= now then
    enforce()
  end
  local first, limit, count = math.max(1, ARGV[a] - base + 1), ARGV[a + 1] + 0, call('LLEN', key) - 1
  k, a = k + 1, a + 2
  if toEnd and (first > count or count - first >= limit) then
    first = math.max(1, count)
  end
  local last = limit > 0 and math.min(count, first + limit - 1) or count
  local entries = first <= count and call('LRANGE', key, first, last) or {}
  return {sub(name, 21), base, base + count, entries, previous ~= NONE and previous or nil, reached}
end

-- This is like read, but returns the last entry if there would be none or too many.
function operations.last()
  return operations.read(true)
end

-- Key: the log. Arguments: the age in milliseconds of a write, and the replication ID in its reply.
function operations.doubt()
  if outlived ~= sub(ARGV[a + 1], 1, 20) and now - ARGV[a] >= tonumber(sub(name, 21, 31), 16) then
    open(true)
  end
  k, a = k + 1, a + 2
  return 1
end

-- Key: the log. It opens only a log that has expired entries, because opening one creates it or
-- extends its life.
function operations.trim()
  local oldest = sub(call('LINDEX', key, '0') or '', 165)
  if oldest ~= '' and select(3, decode(GROUP, oldest)) <= now and call('LLEN', key) > 2 then
    open()
    enforce()
  end
  k = k + 1
  return 1
end

-- Keys: a log and an ID, on which it uses every command, and which it then removes.
function operations.trial()
  push(KEYS[k + 1], 60000, '')
  push(KEYS[k + 1], 60000, '')
  call('LRANGE', key, 0, call('LLEN', key))
  discard(base + 1)
  call('DEL', key, KEYS[k + 1])
  k = k + 2
  return 1
end

local operation, replies, opens = operations[ARGV[1]], {}, ARGV[1] ~= 'trim'
while KEYS[k] do
  key = KEYS[k]
  if opens then
    open()
  end
  replies[#replies + 1] = operation()
end
replies[#replies + 1] = server
return replies
