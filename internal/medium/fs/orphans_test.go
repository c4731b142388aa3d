package fs

import "testing"

// An opening that deletes a file without a name deletes its orphan record too.
func TestOpenDeletesOrphanRecords(t *testing.T) {
	r := newReopened(t)
	_, err := r.Attach(ClientOptions{}).Temp(Root, Make{})
	no(t, err)
	no(t, r.index.sync())
	r.crash(Options{Medium: 7, Epoch: 2})
	wantNoOrphans(t, r)
}

// Earlier releases left the orphan record behind. It must not keep the file system from opening after a crash with a
// mount.
func TestOpenWithLeftoverOrphanRecord(t *testing.T) {
	r := newReopened(t)
	b, k := r.index.batch(), key1(keyOrphan, r.next.Add(1)-1)
	b.set(k.one(), nil)
	no(t, b.commit())
	c := r.Attach(journalOptions())
	_, err := c.Make(Root, "later", Make{})
	no(t, err)
	checkpoint(t, c)
	r.crash(Options{Medium: 7, Epoch: 2})
	wantNoOrphans(t, r)
}

func wantNoOrphans(t *testing.T, r *reopened) {
	t.Helper()
	no(t, r.eachOrphan(func(ino uint64) error {
		t.Errorf("inode %d still has an orphan record", ino)
		return nil
	}))
	no(t, r.Check(t.Context()))
}
