package fs

import "cmp"

// forbidUnretained returns ErrPerm for a new file in a locked directory of a bucket that has a default retention. The
// owner relies on every new object being locked, but nothing signals when a mount's file is complete and could become a version.
func (f *FS) forbidUnretained(dir *inode, mode uint32) error {
	if mode&typeMask != modeReg {
		return nil
	}
	return f.refuseIfRetained(dir, ErrPerm)
}

// forbidUnretained refuses a rename that could give an unlocked file a new key.
func (m *move) forbidUnretained() error {
	arrives := func(in, dir *inode) error {
		if in.isDir() && in.rec.entries > 0 { // Programs then move its entries one by one.
			return m.f.refuseIfRetained(dir, ErrCrossDevice)
		}
		return m.f.forbidUnretained(dir, in.rec.mode)
	}
	switch {
	case m.in == m.victim:
		return nil
	case m.exchange && m.victim != nil:
		return cmp.Or(arrives(m.in, m.to), arrives(m.victim, m.from))
	}
	return arrives(m.in, m.to)
}

// refuseIfRetained returns refusal if a default retention applies to the objects in a locked directory.
func (f *FS) refuseIfRetained(dir *inode, refusal error) error {
	if v := f.history.config.Load(); v == nil || v.Mode == 0 {
		return nil
	}
	system, err := f.inSystemDir(dir)
	if err == nil && !system {
		err = refusal
	}
	return err
}
