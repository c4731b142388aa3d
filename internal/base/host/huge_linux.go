package host

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

func mapArena(size int) *arena {
	raw, err := unix.Mmap(-1, 0, size+hugePage, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil
	}
	if unix.Madvise(raw, unix.MADV_HUGEPAGE) != nil {
		_ = unix.Munmap(raw) // The mapping was never touched, so it holds no memory.
		return nil
	}
	return newArena(raw[-uintptr(unsafe.Pointer(&raw[0]))%hugePage:][:size])
}
