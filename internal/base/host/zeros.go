package host

import "bytes"

// AllZero reports whether p has no byte other than zero.
func AllZero(p []byte) bool { return len(p) == 0 || p[0] == 0 && bytes.Equal(p[:len(p)-1], p[1:]) }
