package fs

// User is on whose behalf OpenExisting acts.
type User struct {
	UID, GID uint32
}

// What OpenExisting may be asked for.
const (
	MayWrite = 2
	MayRead  = 4
)
