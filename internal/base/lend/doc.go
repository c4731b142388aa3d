// Package lend lets a disk read straight into a gateway's buffer, although nothing can interrupt that read.
//
// A read from a local disk that hangs goes on writing to its memory after another replica has answered. So it normally
// gets memory of its own, and its bytes are copied. Fill saves that copy by lending the final buffer, through the
// context. A borrower that cannot wait for its disk forfeits the loan and keeps the buffer. That cancels the context,
// and Fill starts over in another buffer, which it does not lend.
package lend
