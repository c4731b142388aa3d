// Package wire carries the methods of Node between processes: hand-framed
// requests and responses, many at a time over one stream connection. It also
// states the contract of a storage node (Node), which the node itself and the
// Client here implement alike.
//
// Words: a frame is a fixed header, a small body and, for some, a payload of
// raw blocks. A link is the client's end for one address: it dials when there
// is something to send, and again, with back-off, after a loss. A session is
// the server's end of one connection.
//
// The life of an append: Client.Append takes a slot for the request, encodes
// header and body into the link's send queue, keeps a reference on the Vec and
// returns. The link's one writing goroutine yields once, takes all that is
// queued and hands it to the socket in one vectored write, payload uncopied.
// The session reads the payload into aligned buffers and gives them to
// Node.Append in order of arrival; its writing goroutine collects what the node
// has finished and answers in one write. The link's receiving goroutine gives
// the Append back on its Done channel.
//
// An append that has no company skips both writing goroutines: its sender, and
// the node that has finished it, write to the socket as far as that needs no
// waiting (trySend). Its answer goes to the Append's Receiver.
//
// A Chain spares the sender's link. Each node gets its request directly, but
// without the batch. That goes to the first node in parts, and each server
// forwards a part as soon as it has it.
//
// Rules:
//
//	L1  A connection belongs to one cluster: both ends compare it first. Every
//	    request names node and disk incarnation, and a server that does not
//	    serve exactly these answers ErrIdentity. No cached binding can go stale.
//	L2  When a connection is lost, everything outstanding ends with
//	    ErrUnreachable and its outcome is unknown. No request is sent twice.
//	L3  Nothing is allocated for a length that was not checked against a limit.
//	L4  Bytes of a caller are not touched after its call returned or its Append
//	    came back, except through a reference on the Vec.
//	L5  Header, body and payload are under CRC32C; only the payload of an append
//	    is not, because the batch carries checksums that the node verifies.
//	L6  Every queue has a limit. A full one refuses appends with ErrBusy, makes
//	    other requests wait for room until their context ends, and makes a server
//	    stop reading from the connection.
//	L7  A peer that answers nothing for two seconds is given up, whatever TCP
//	    thinks. A server that is receiving a request says so every second.
//	L8  Only bytes are forwarded, and any part may be dropped. Order, identity and
//	    answer are between the sender and each node. The sender keeps the batch
//	    until each has reported it whole, and else sends it there itself.
//	L9  A server offers each connection a part of its memory, and at least enough
//	    for two frames. Only clients wait for it, so the server goes on reading.
//	L10 A fast connection sends large payloads on stripes: further connections,
//	    each with its own goroutines. Frames stay on the connection, whose receiver
//	    takes their pieces in order. A stripe reads one piece ahead, so it drops
//	    nothing and cannot deadlock. If it breaks or stalls, the connection does.
//	L11 A request waits for as long as its node completes others, up to
//	    MaxQueueTime. When a client gives up one that is no append, it tells the
//	    server, which does not start it, or ends its context.
//
// Locks: link.mu, conn.mu and sender.mu guard memory work only, and none is
// taken while another is held, but for a stripe's sender.mu under its connection's.
// sender.writing comes before sender.mu, and only
// the writing goroutine waits for it. Chain.mu and assembler.mu come before all of them, and
// appendOrder.mu is held across Node.Append. Objects that hold channels belong to one link or
// session and are never shared through a process-wide pool, so that a bubble of
// testing/synctest keeps its own.
//
// The package does not retry, choose among copies, or know what is in a batch.
package wire
