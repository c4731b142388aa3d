package fs

import (
	"errors"
	"strings"
	"testing"
)

func TestFilesAtFindsFileByItsPages(t *testing.T) {
	r := newReopened(t)
	c := r.Attach(ClientOptions{})
	a, err := c.Make(Root, "large", Make{})
	no(t, err)
	no(t, errors.Join(c.Write(t.Context(), a.Ino, make([]byte, 64<<10), 0, false), c.Fsync(t.Context(), a.Ino)))
	paths, more, err := r.FilesAt(t.Context(), func(_, _ int64) bool { return true }, 10)
	if err != nil || more || len(paths) != 1 || !strings.HasSuffix(paths[0], "large") {
		t.Errorf("%q, more is %v: %v", paths, more, err)
	}
}
