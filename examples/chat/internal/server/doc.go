// Package server is the chat server: its configuration, its HTTP API and the wiring of the packages that make it highly available.
//
// A Source is a configuration file with the sections of the reference server (ServiceSettings, ClusterSettings, SqlSettings, FileSettings,
// JobSettings, LogSettings, DataRetentionSettings) and overrides from the environment: the setting ClusterSettings.GossipPort is
// NINES_CLUSTERSETTINGS_GOSSIPPORT, lists are separated by spaces. Settings of the reference server that mean nothing here are
// accepted and logged once; a setting that neither knows is refused with the nearest known name. cluster/config keeps it: the console shows each
// setting with its source and where nodes differ.
//
// The file is read again on SIGHUP, and on all nodes by the console's button. Databases, cluster keys, MaxRequests, MaxFileSize, the log level and
// retention follow at once, without a failed request; what waits for a restart is named on the console. A file with a fault changes nothing.
//
// The console at /admin/ha/ is also the API of the operator's commands. ServiceSettings.AdminToken
// allows everything from anywhere. Without it, a direct local caller may read the status, and also
// logs and settings if no token is set. See docs/console.md in the repository.
//
// Run checks all that can be checked before anything is created, opens database and file store, starts the parts and serves until it is
// asked to stop. It then ends in this order: not ready and peers told (node.Drain), jobs, requests, sockets, leadership, file proof, node,
// database.
//
// # What the server promises
//
//   - A post that was answered with 200 or 201 is in the database, and every socket of its room is shown it or told of a gap. It appears once,
//     however often the client repeats it with the same ID; repeats after four minutes are answered and not shown again.
//   - A post that was answered with 503 may or may not have been taken: the client repeats it with the same ID.
//     If it was stored, the outbox delivers it even without a repeat.
//   - GET /api/v4/system/ping is 200 only while the server takes work; else 503 with the name of the failed check and, for
//     operators, the reason.
//   - A gap that a socket is told of is filled from the table. What a client has already may be in it again: it knows it by the ID.
//   - What somebody has written, the same browser's reads of the next 5 s see, on every server, although replicas trail. Who subscribes to a room and
//     then reads its newest messages misses none: the last ones come from the master.
//   - A session that was ended, by signing out or by another password, is of no use on any server once the call has returned, and its sockets are
//     closed. A server that is cut off from the others and still serves takes it for another minute. While there is no master, who has a session goes on reading.
//   - What two write to each other, and the files in it, nobody else can read, find, subscribe to or download. A file can be read by those who may be
//     in the room of its message, and before it has one by who has uploaded it.
//   - An extension that is installed on one server is in the pages of all while it is enabled, also in those that are open. Another version stays enabled or
//     disabled as the one before; one that is installed anew is disabled. Nothing of it runs on a server.
//   - Bad settings end Run with one sentence that names setting, value (without password) and remedy, before anything is created.
//
// # Not promised
//
// History is in the order in which the database took the messages; sockets are in the order of the room's home. Both hold the same messages, and
// two messages posted at the same moment on different nodes may stand in either order in each.
//
// # Limits
//
// A post has at most 4,000 characters, a JSON body 64 KiB, a file MaxFileSize. At most 512 requests are served at once, and MaxSockets sockets; one more
// is answered with 503 and Retry-After, and so is a request for which no connection to the database becomes free within QueryTimeout. One user has 20 sessions (a new one ends the oldest), makes 20 rooms of at most 500, and sends on each server ten messages and
// files a second, fifty at once: then 429. Of wrong passwords a server takes ten a minute for one name from one network, 60 from one network, 200 for one
// name. Pictures of up to 25 million pixels and 32 MiB have previews. An upload that no message has is removed after a day. Large files go on while
// they move by 4 KiB a second. An extension has 16 MiB, 64 MiB unpacked, and 50 commands.
package server
