package s3

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func newStore(t *testing.T) store {
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	f, err := fs.Open(t.Context(), v.Volume, fs.Options{})
	no(t, err)
	t.Cleanup(func() {
		if err := f.Check(context.Background()); err != nil {
			t.Error(err)
		}
		f.Abort()
		v.Close()
	})
	return store{f.Attach(fs.ClientOptions{})}
}

func (s store) putEmpty(ctx context.Context, key string) error {
	p, err := parseNewKey(key)
	if err != nil {
		return err
	}
	if p.isDir {
		_, err := s.putDir(p, label{}, condition{})
		return err
	}
	ino, err := s.temp(p, condition{})
	if err == nil {
		defer s.release(ino)
		_, err = s.publish(ctx, ino, p, label{}, condition{})
	}
	return err
}

// listAll pages through a listing.
func (s store) listAll(t *testing.T, l listing) (all []string) {
	for {
		p, err := s.list(t.Context(), l)
		no(t, err)
		entries := p.prefixes
		for _, o := range p.objects {
			entries = append(entries, o.key)
		}
		if !slices.IsSorted(p.prefixes) || !slices.IsSorted(entries[len(p.prefixes):]) {
			t.Fatalf("%+v: the page %q is out of order", l, entries)
		}
		slices.Sort(entries)
		if all, l.after = append(all, entries...), p.last; !p.truncated {
			return all
		}
	}
}

func TestListingsFollowASortedModel(t *testing.T) {
	s, model, random := newStore(t), map[string]bool{}, rand.New(rand.NewPCG(1, 2))
	text := func(limit int) (out string) {
		for range random.IntN(limit + 1) {
			out += []string{"a", "b", ".", "-", "0", "/", "/", "é"}[random.IntN(8)]
		}
		return out
	}
	for round := range 600 {
		key := text(5)
		if p, err := parseKey(key); err == nil && random.IntN(4) == 0 {
			no(t, s.remove(p, func(object) error { return nil }))
			delete(model, key)
		} else if err := s.putEmpty(t.Context(), key); err == nil {
			model[key] = true
		} else if describe(err).status/100 != 4 {
			t.Fatalf("put %q: %v", key, err)
		}
		l := listing{prefix: text(2), delimiter: []string{"", "/", "/", text(2)}[round%4], after: text(3 * (round % 2)), limit: []int{1, 3, maxPage}[round%3]}
		var want []string
		for _, key := range slices.Sorted(maps.Keys(model)) {
			rest, ok := strings.CutPrefix(key, l.prefix)
			if before, _, found := strings.Cut(rest, l.delimiter); found && l.delimiter != "" {
				key = l.prefix + before + l.delimiter
			}
			if ok && key > l.after {
				want = append(want, key)
			}
		}
		if got := s.listAll(t, l); !slices.Equal(got, slices.Compact(want)) {
			t.Fatalf("%+v:\n got %q\nwant %q", l, got, want)
		}
	}
}

func TestReplacedObjectStaysListed(t *testing.T) {
	s := newStore(t)
	for _, key := range []string{"a", "b"} {
		no(t, s.putEmpty(t.Context(), key))
	}
	var keys []string
	no(t, (&walker{store: s, ctx: t.Context(), visit: func(key string, _ *fs.Object) error {
		keys = append(keys, key)
		return s.putEmpty(t.Context(), "b") // The walk has read the name, but not yet the inode.
	}}).run())
	if !slices.Equal(keys, []string{"a", "b"}) {
		t.Errorf("listed %q", keys)
	}
}

// oneBucket is a backend with nothing but an open bucket.
type oneBucket struct {
	Backend
	store store
	rules Rules
}

func (b *oneBucket) Find(context.Context, string) (Bucket, error) {
	return Bucket{Rules: &b.rules}, nil
}

func (b *oneBucket) Open(context.Context, *Key, Bucket, bool) (Handle, error) {
	return Handle{Files: b.store.Client, Leave: func(bool) {}}, nil
}

func TestExpiry(t *testing.T) {
	s := newStore(t)
	g := New(Options{Backend: &oneBucket{store: s, rules: Rules{Lifecycle: []lifecycleRule{
		{ID: "logs", Status: "Enabled", Prefix: new("logs/"), Expiration: &expiration{Days: new(2)}, Abort: &abort{1}},
		{ID: "off", Status: "Disabled", Expiration: &expiration{Days: new(1)}},
	}}}})
	for _, key := range []string{"logs/a", "other"} {
		no(t, s.putEmpty(t.Context(), key))
		_, err := s.putDir(uploadPath(key[:1]), label{upload: key}, condition{})
		no(t, err)
	}
	for _, step := range []struct {
		after            time.Duration
		objects, uploads int
	}{{day - time.Minute, 2, 2}, {2*day - time.Minute, 2, -1}, {3*day + time.Minute, 1, 1}, {abandonAfter + time.Minute, 1, 0}} {
		var clock Clock
		clock.Read(time.Now().Add(step.after))
		clock.Read(time.Now().Add(step.after + clockProbation))
		unfinished, err := g.Expire(t.Context(), "", clock)
		no(t, err)
		uploads, err := s.firstUploads(listing{limit: maxPage}, "")
		no(t, err)
		if unfinished != (len(uploads) > 0) {
			t.Errorf("after %v, with %d uploads, a later pass is needed: %v", step.after, len(uploads), unfinished)
		}
		if objects := s.listAll(t, listing{limit: maxPage}); len(objects) != step.objects || step.uploads >= 0 && len(uploads) != step.uploads {
			t.Errorf("after %v there are %q and %v", step.after, objects, uploads)
		}
	}
}

// The age of the key a/ counts from its PUT, not from the first object below it.
func TestDirectoryKeyIsAsOldAsItsPut(t *testing.T) {
	s := newStore(t)
	no(t, s.putEmpty(t.Context(), "logs/a"))
	before := time.Now().UnixNano()
	_, err := s.putDir(path{[]string{"logs"}, true}, label{}, condition{})
	no(t, err)
	o, err := s.findKey("logs/")
	no(t, err)
	if o.Mtime < before {
		t.Errorf("the key is %v older than its PUT", time.Duration(before-o.Mtime))
	}
	s.release(o.Ino)
}
