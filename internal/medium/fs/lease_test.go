package fs

import (
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// Nothing of another client comes between the parts of an append, and nobody waits for ever for a
// part that does not come.
func TestAppendInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := mediumtest.NewCluster(t, 3), t.Context()
		defer c.Close()
		v := fstest.New(t, c)
		defer v.Close()
		f, err := Open(ctx, v.Volume, Options{})
		no(t, err)
		defer f.Close(ctx)
		one, other := f.Attach(ClientOptions{}), f.Attach(ClientOptions{})
		a, err := one.Make(Root, "log", Make{})
		no(t, err)
		add := func(c *Client, text string, how int64) error { return c.Write(ctx, a.Ino, []byte(text), how, false) }
		no(t, add(one, "a", AppendPart))
		done := make(chan error, 1)
		go func() { done <- add(other, "c", AppendPart) }()
		synctest.Wait()
		no(t, add(one, "b", Append))
		no(t, <-done)
		no(t, add(one, "d", Append))
		p := make([]byte, 8)
		if n, err := one.Read(ctx, a.Ino, p, 0); string(p[:n]) != "abcd" {
			t.Errorf("the file is %q, %v", p[:n], err)
		}
	})
}
