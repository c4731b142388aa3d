//go:build !linux

package host

// mapArena returns nil, because only Linux has transparent huge pages.
func mapArena(int) *arena { return nil }
