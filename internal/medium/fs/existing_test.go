package fs

import (
	"bytes"
	"errors"
	"testing"
)

// A rename over a file that is durable leaves one of the two contents, although nobody has synced the new one.
func TestReplacingRenameFollowsData(t *testing.T) {
	for _, flags := range []uint32{0, RenameExchange} {
		r := newReopened(t)
		c, want := r.Attach(ClientOptions{}), bytes.Repeat([]byte("new"), 3000)
		made(t, c, Root, "file", modeReg, 10)
		no(t, r.Sync(t.Context()))
		next, err := c.Make(Root, "next", Make{})
		no(t, errors.Join(err, c.Write(t.Context(), next.Ino, want, 0, false), c.Rename(Root, "next", Root, "file", flags), r.syncNames()))
		r.crash(Options{Medium: 7, Epoch: 2})
		c = r.Attach(ClientOptions{})
		a, err := c.Lookup(Root, "file")
		no(t, err)
		got := make([]byte, len(want))
		if n, err := c.Read(t.Context(), a.Ino, got, 0); err != nil || !bytes.Equal(got[:n], want) {
			t.Errorf("with flags %d the file has %d bytes, %v", flags, n, err)
		}
	}
}

func TestOpenExisting(t *testing.T) {
	for name, test := range map[string]struct {
		dir, file uint32
		user      User
		want      error
	}{
		"the owner":             {0o1777, 0o600, User{UID: 1}, nil},
		"the group":             {0o777, 0o660, User{UID: 2, GID: 1}, nil},
		"anybody":               {0o777, 0o666, User{UID: 2}, nil},
		"a read-only file":      {0o777, 0o466, User{UID: 1}, ErrAccess},
		"a group that may not":  {0o777, 0o606, User{UID: 2}, ErrAccess},
		"root":                  {0o777, 0o660, User{}, ErrAccess},
		"a sticky directory":    {0o1777, 0o666, User{UID: 2}, ErrAccess},
		"a set-user-ID program": {0o777, 0o4777, User{UID: 2}, ErrAccess},
	} {
		r := newReopened(t)
		other, c := r.Attach(ClientOptions{}), r.Attach(journalOptions())
		dir, derr := other.Make(Root, "d", Make{Mode: modeDir | test.dir})
		file, ferr := other.Make(dir.Ino, "f", Make{Mode: test.file, UID: 1, GID: 1})
		no(t, errors.Join(derr, ferr, other.Write(t.Context(), file.Ino, []byte("x"), 0, false)))
		_, err := c.For(2).OpenExisting(t.Context(), dir.Ino, "f", test.user, MayWrite, true)
		after, aerr := other.Attr(file.Ino)
		no(t, aerr)
		if opened := err == nil; err != test.want || (after.Size == 0) != opened || c.Holding(file.Ino) != opened {
			t.Errorf("%s: %v, and the file has %d bytes; want %v", name, err, after.Size, test.want)
		}
	}
}
