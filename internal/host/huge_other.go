//go:build !linux

package host

// mapArena returns no arena: transparent huge pages are Linux's.
func mapArena(int) *arena { return nil }
