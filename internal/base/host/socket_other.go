//go:build !unix

package host

// Sockets block here, so nothing can be moved without the risk of waiting.

func readNow(uintptr, []byte) int  { return 0 }
func writeNow(uintptr, []byte) int { return 0 }
