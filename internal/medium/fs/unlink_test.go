package fs

import "testing"

func TestUnlinkUnchanged(t *testing.T) {
	c := newReopened(t).Attach(ClientOptions{})
	seen, err := c.Make(Root, "a", Make{})
	no(t, err)
	no(t, c.Write(t.Context(), seen.Ino, []byte("x"), 0, false))
	if err := c.UnlinkUnchanged(Root, "a", &seen); err != ErrStale {
		t.Fatalf("after a write: %v", err)
	}
	seen, err = c.Lookup(Root, "a")
	no(t, err)
	other := seen
	other.Ino++
	if err := c.UnlinkUnchanged(Root, "a", &other); err != ErrStale {
		t.Fatalf("with another inode: %v", err)
	}
	no(t, c.UnlinkUnchanged(Root, "a", &seen))
	if _, err := c.Lookup(Root, "a"); err != ErrNotExist {
		t.Errorf("after the removal: %v", err)
	}
}
