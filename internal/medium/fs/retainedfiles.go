package fs

// forbidUnretained returns ErrPerm for a new file in a locked directory of a bucket that has a default retention. The
// owner relies on every new object being locked, but nothing tells when a mount's file is complete and could become a version.
func (f *FS) forbidUnretained(dir *inode, mode uint32) error {
	if v := f.history.config.Load(); v == nil || v.Mode == 0 || mode&typeMask != modeReg {
		return nil
	}
	system, err := f.inSystemDir(dir)
	if err == nil && !system {
		err = ErrPerm
	}
	return err
}
