// Package replay keeps a block device working while its connections to the volume come and
// go. Requests wait while it reconnects, and writes that the volume acknowledged from memory
// are written again if they may have been lost.
//
// # The life of a write
//
// A write waits for overlapping writes and for space in the log, is sent, and enters the log
// when it is acknowledged. A flush removes the writes that were acknowledged before it was
// sent. The device flushes by itself after a second, and when the log is half full.
//
// Any error that another connection might not have ends the connection. The next one
// replays the log and is then given to the requests that wait.
//
// A full volume fails a request, unless Options.WaitForSpace is set. The request is then repeated on the same connection.
//
// An NBD gateway uses the Log without the Device. It answers for the writes of all clients, and
// disconnects its own where a Device, whose user cannot reconnect, must wait or repeat a write.
//
// # Invariants
//
//   - A1: the log holds every acknowledged write that no flush has covered, and writes that
//     overlap are in the order in which the volume applied them.
//   - A2: a connection serves requests only when the volume has the effect of the whole log.
//   - A3: no request of a connection takes effect after the next one was made. Options.Dial
//     sees to that.
//   - A4: the log is replayed only when every call on the previous connection has returned.
//     So a flush that succeeded has removed its writes, and they never overwrite newer ones.
//   - A5: the log is not replayed once a primary has said that another client may have written.
//     It is flushed then, or the device fails if its writes may be lost already.
//
// A primary without epochs cannot report other clients. Writes to it are made durable one by one, but a log from an
// earlier primary is replayed there.
package replay
