//go:build unix

package host

import "syscall"

// readNow and writeNow move what a non-blocking socket allows, and return how many bytes that were.
func readNow(fd uintptr, p []byte) int {
	n, _ := syscall.Read(int(fd), p)
	return max(n, 0)
}

func writeNow(fd uintptr, p []byte) int {
	n, _ := syscall.Write(int(fd), p)
	return max(n, 0)
}
