// Package resp is the door for clients of Redis: its protocol, versions 2 and 3,
// and its commands, on databases of package db.
//
// # How it works
//
// One goroutine, the loop, waits for all connections with epoll, and lives in
// rounds. In a round it reads what has come, runs the commands of all connections
// in turns of their databases, makes all changes durable together, and only then
// sends the replies, one write for each connection. That is what Redis does with
// appendfsync always, and keeps the work for a command small. A round that has written
// stays open for up to 2 ms while clients of the round before keep coming. One with hundreds of writes is
// committed while the next runs (pipelines.go).
//
// What would keep the others waiting (opening a database, checking a password, reading
// from a disk what the next requests ask for) happens in goroutines of its own, while the
// connection is *away*: its further commands wait in its buffer. When a database takes long to make a round durable,
// because a node died for instance, the round is *parted* from the loop: another
// goroutine becomes the loop, and the connections of the round are away until it
// is done.
//
// A script, an EXEC or a command that may be long is a job, which pauses every few milliseconds. It keeps the
// turn of its database meanwhile, and the loop serves the others (luajobs.go, longcommands.go). A read with
// a large reply starts over on a snapshot, and is sent in parts (streaming.go, remotereply.go). A round that
// has run commands for 20 ms leaves the others to the next rounds (backlog.go).
//
// With Options.Threads, other goroutines read the sockets of a large batch (threads.go), run its short commands for
// different databases in parallel (parallel.go), and write a round's replies (writebehind.go).
//
// Commands on a database with a remote primary are forwarded (far.go). A client whose command may wait
// there is not away but blocked (remotewait.go). The sessions that a server forwards to one primary share a
// connection (muxdial.go), which both loops write once a round (muxforward.go, muxserve.go).
//
// Messages cross servers on links (links.go, relay.go): a server subscribes at each of the
// others to what its own clients have subscribed to.
//
// Every command passes conn.execute, which counts it (stats.go), shows it to monitors (monitor.go)
// and notes the keys that its client may cache (tracking.go).
//
// The server is also a Sentinel, whose masters are the databases (sentinel.go, switchmaster.go, yield.go).
//
// TLS is spoken by two goroutines for each connection, which pass the plain bytes
// to the loop through a pair of sockets.
//
// # Invariants
//
//	Q1  No reply leaves before everything that it can have seen is durable.
//	    If that fails, the replies are taken back and the connection ends. Lines of MONITOR and
//	    invalidations are no replies: they may tell of what does not last.
//	Q2  Connections, subscriptions and blocked clients are used by the loop only.
//	    Others send it functions (loop.post). A thread uses the connections of its share
//	    while the loop waits for it, and otherwise only makes a pendingWrite.
//	Q3  A connection that is away reads nothing, and writes only to push invalidations.
//	Q4  Memory grows with what a client sent, never with what it announced, and within
//	    the server's budget (memory.go, limit.go).
//	Q5  OOM means that nothing was changed (space.go, limit.go).
//	Q6  An EXEC changes one database, in one unit, or is refused (exec.go).
//	Q7  After the reply with a tracked key, and after the key's next change, the client gets an
//	    invalidation of it or of everything, or loses its connection (invalidate.go).
//	Q8  A connection that is bound to a name other than db0 reaches no other database's keys (bound.go).
//	Q9  A user gets replies, keyspace events and invalidations from a database only while the server
//	    holds it for that user, which ends with Database.Access (access.go).
//
// # What it does not do
//
// Clusters, and feeding replicas; these answer with an error that says so.
package resp
