// Package mux carries many streams of bytes over one connection, a link.
//
// An event loop can serve streams without a goroutine or a system call for each: it queues bytes
// with TryWrite, sends those of all streams with one Flush, and learns from Dispatch which streams
// have changed. Goroutines can use the same streams with Read and Write, which wait.
//
// A sender needs credit from the stream's reader. So the link always takes what arrives, and a
// stream that nobody reads delays no other.
//
// A link is not repaired. When its connection fails, each stream delivers what has arrived and ends.
//
// One mutex guards a link and its streams. It is never held during I/O that can wait, or a callback.
package mux
