package mimei_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	gateway "github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/medium/db"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// steps is a cluster that tells of each step of a call that leaves something behind. When
// at returns an error, that is the step's.
type steps struct {
	gateway.Backend
	at  func(step string) error
	seq uint64 // of MiMei's own database, at the last step
}

// done is the step after an operation, whose answer may be lost.
func (b *steps) done(step string, err error) error { return errors.Join(err, b.at(step)) }

func (b *steps) Backup(ctx context.Context, name, memo string, props map[string]string) (uint64, error) {
	if err := b.at("before Backup"); err != nil {
		return 0, err
	}
	n, err := b.Backend.Backup(ctx, name, memo, props)
	return n, b.done("Backup", err)
}

func (b *steps) Restore(ctx context.Context, name string, number uint64) error {
	if err := b.at("before Restore"); err != nil {
		return err
	}
	return b.done("Restore", b.Backend.Restore(ctx, name, number))
}

func (b *steps) DeleteVersion(ctx context.Context, name string, number uint64) error {
	if err := b.at("before DeleteVersion"); err != nil {
		return err
	}
	return b.done("DeleteVersion", b.Backend.DeleteVersion(ctx, name, number))
}

func (b *steps) Remove(ctx context.Context, name string) error {
	if err := b.at("before Remove"); err != nil {
		return err
	}
	return b.done("Remove", b.Backend.Remove(ctx, name))
}

// Visit gives MiMei's own database for one use at a time, so that each change of it is a step.
func (b *steps) Visit(ctx context.Context, kind gateway.Kind, name string, number uint64) (*gateway.Visit, error) {
	v, err := b.Backend.Visit(ctx, kind, name, number)
	if err != nil {
		return nil, err
	}
	if v.Files != nil {
		v.Files = steppedFiles{v.Files, b}
	}
	if name != gateway.SystemName {
		return v, nil
	}
	ended := make(chan struct{})
	close(ended)
	v.Ended = ended
	last := b.seq
	if err = v.DB.View(ctx, func(tx *db.Tx) error { b.seq = tx.Seq(); return nil }); err == nil && last != 0 && b.seq != last {
		err = b.at("a note")
	}
	if err != nil {
		v.Leave()
		return nil, err
	}
	return v, nil
}

type steppedFiles struct {
	gateway.Files
	b *steps
}

func (f steppedFiles) Fsync(ctx context.Context, ino uint64) error {
	return f.b.done("Fsync", f.Files.Fsync(ctx, ino))
}

// outcome is what a medium is like.
type outcome struct {
	all  string   // contents, versions with their files, and the number of the next
	refs []string // the files of cur
}

// look cleans up, and tells what is left of a medium.
func (c *caller) look(mid string) (o outcome) {
	c.t.Helper()
	c.do("MMClean", c.sid, 0)
	refs := c.do("MMGetRefs", c.sid, mid).(map[string]map[string]int)
	for _, ver := range slices.Sorted(maps.Keys(refs)) {
		var files []string
		for id := range refs[ver] {
			text := c.do("MFGetData", c.do("MFOpenMacFile", c.sid, mid, id), 0, -1).([]byte)
			files = append(files, strings.TrimSuffix(string(text), mid))
		}
		if slices.Sort(files); ver == "cur" {
			o.refs, files = files, nil
		}
		o.all += fmt.Sprintf("%s: %v %v; ", ver, c.do("MFGetObject", c.do("MMOpen", c.sid, mid, ver)), files)
	}
	o.all += fmt.Sprint("next: ", c.do("MMBackup", c.sid, mid, ""))
	return o
}

// covers reports whether o is want, but for references that are kept in doubt.
func (o outcome) covers(want outcome) bool {
	return o.all == want.all && !slices.ContainsFunc(want.refs, func(f string) bool { return !slices.Contains(o.refs, f) })
}

// prepare makes a medium in which cur and each version have contents and a file of their own.
func (c *caller) prepare(versions int) string {
	c.t.Helper()
	mid := c.medium("{{auto}}")
	h := c.do("MMOpen", c.sid, mid, "")
	for i := range versions + 1 {
		c.do("MFSetObject", h, fmt.Sprint("state", i))
		c.upload(mid, fmt.Sprint("file", i, mid))
		if i < versions {
			c.do("MMBackup", c.sid, mid, "", "delref=true")
		}
	}
	c.do("MMClose", h)
	return mid
}

// At whichever step a call ends with its service, the next finds the medium as it was or
// as the call would have left it, with all files that either needs.
func TestMiMeiEndsAtEachStep(t *testing.T) {
	tiertest.Standard(t)
	s := servertest.New(t)
	defer mustStop(t, s)
	b := mimeiCluster{mimeifront.NewBackend(s.Env()), s}
	for name, x := range map[string]struct {
		versions int
		call     func(c *caller, mid string) (any, error)
	}{
		"backup":  {0, func(c *caller, mid string) (any, error) { return c.try("MMBackup", c.sid, mid, "", "delref=true") }},
		"restore": {1, func(c *caller, mid string) (any, error) { return c.try("MMRestore", c.sid, mid, "1") }},
		"delete":  {1, func(c *caller, mid string) (any, error) { return c.try("MMDelVers", c.sid, mid, "1") }},
		"empty":   {0, func(c *caller, mid string) (any, error) { return c.try("MMDelVers", c.sid, mid, "cur") }},
		"upload":  {0, func(c *caller, mid string) (any, error) { return c.try("MFTemp2MacFile", c.temp("new"+mid), mid) }},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCaller(t, b)
			old := c.look(c.prepare(x.versions))
			cut := map[string]outcome{}
			for n := 1; ; n++ {
				mid := c.prepare(x.versions)
				step := endAt(t, b, n, func(c *caller) (any, error) { return x.call(c, mid) })
				next := newCaller(t, b)
				if name == "upload" { // nothing is in the way of another try
					is(t, []byte("new"+mid))(next.try("MFGetData", next.do("MFOpenMacFile", next.sid, "", next.upload("", "new"+mid)), 0, -1))
				}
				got := next.look(mid)
				if step != "" {
					cut[fmt.Sprintf("step %d, %s", n, step)] = got
					continue
				}
				if len(cut) == 0 || got.all == old.all && slices.Equal(got.refs, old.refs) {
					t.Errorf("%d steps lead from %v to %v", len(cut), old, got)
				}
				for step, o := range cut {
					if !o.covers(old) && !o.covers(got) {
						t.Errorf("%s: %v is neither %v nor %v", step, o, old, got)
					}
				}
				return
			}
		})
	}
	t.Run("trash", func(t *testing.T) { // which is done again
		for n, step := 1, "none yet"; step != ""; n++ {
			mid := newCaller(t, b).prepare(0)
			step = endAt(t, b, n, func(c *caller) (any, error) { return c.try("MMDelete", c.sid, mid) })
			c := newCaller(t, b)
			if step != "" {
				c.do("MMDelete", c.sid, mid)
			}
			c.refused(mimei.ErrNotExist, "MMGetRight", c.sid, mid, "")
			if _, err := b.s.Control().Trash.RestoreTrash(t.Context(), &atollv1.RestoreTrashRequest{Path: "mimei/" + mid}); err != nil {
				t.Fatal(err)
			}
			is(t, outcome{"cur: state0 []; next: 1", []string{"file0"}})(c.look(mid), nil)
		}
	})
}

// endAt makes a call at a service that ends at the nth step, and returns which that was; ""
// if the call has fewer.
func endAt(t *testing.T, b gateway.Backend, n int, call func(*caller) (any, error)) (last string) {
	t.Helper()
	c := newCaller(t, &steps{Backend: b, at: func(step string) error {
		if n--; n > 0 {
			return nil
		}
		last = cmp.Or(last, step)
		return atoll.ErrUnavailable
	}})
	if _, err := call(c); (err == nil) != (last == "") {
		t.Fatalf("a call that ended at step %q: %v", last, err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	return last
}
