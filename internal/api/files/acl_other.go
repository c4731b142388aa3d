//go:build !linux

package files

// localACL returns nil: only Linux's ACLs are known.
func localACL(string) ([]byte, error) { return nil, nil }
