package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const secretText = "what a disk must not tell, p"

// secretVolume is a volume whose pages hold secretText, with a model of its contents.
type secretVolume struct {
	t     *testing.T
	owner *mediumtest.Owner
	med   *medium.Medium
	*Volume
	pages map[int64]int // pages holds the round in which each page was written.
}

func secretPage(page int64, round int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%s%018d round %011d", secretText, page, round), atoll.BlockSize/64)
}

func newSecretVolume(t *testing.T, o *mediumtest.Owner, policy catalog.Policy, mode Mode) *secretVolume {
	policy.Segment = 200
	rec, err := medium.Create(t.Context(), o.Options(), catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Size: 2 << 30, Policy: policy})
	no(t, err)
	return openSecretVolume(t, o, rec.ID, mode, map[int64]int{})
}

func openSecretVolume(t *testing.T, o *mediumtest.Owner, id atoll.MediumID, mode Mode, pages map[int64]int) *secretVolume {
	s := &secretVolume{t: t, owner: o, med: o.Open(id), pages: map[int64]int{}}
	for page, round := range pages {
		s.pages[page] = round
	}
	s.Volume = mustOpen(t, OnMedium(s.med), Options{Mode: mode})
	o.Defer(s.Abort)
	return s
}

// reopen closes the volume and has another primary open it.
func (s *secretVolume) reopen(o *mediumtest.Owner) *secretVolume {
	no(s.t, errors.Join(s.Close(s.t.Context()), s.med.Close(s.t.Context())))
	return openSecretVolume(s.t, o, s.id, s.opts.Mode, s.pages)
}

// put writes every step-th of 120 pages, which lie in several leaves and nodes of the map.
func (s *secretVolume) put(round, step int) error {
	for i := 0; i < 120; i += step {
		page := int64(i%3)<<17 + int64(i/3)
		if err := s.Write(s.t.Context(), nil, secretPage(page, round), page*atoll.BlockSize, i%8 == 0); err != nil {
			return err
		}
		s.pages[page] = round
	}
	return s.Flush(s.t.Context())
}

func (s *secretVolume) verify() {
	s.t.Helper()
	verifyPages(s.t, s.Volume, s.pages)
	no(s.t, s.Verify(s.t.Context()))
}

func verifyPages(t *testing.T, v *Volume, pages map[int64]int) {
	t.Helper()
	p := make([]byte, atoll.BlockSize)
	for page, round := range pages {
		if no(t, v.Read(t.Context(), p, page*atoll.BlockSize)); !bytes.Equal(p, secretPage(page, round)) {
			t.Fatalf("page %d of round %d is %.64q", page, round, p)
		}
	}
}

// compactAll moves all that is live, into coded segments if the policy says so.
func (s *secretVolume) compactAll() {
	ctx := s.t.Context()
	no(s.t, errors.Join(s.med.Roll(ctx, catalog.Hot), s.med.Roll(ctx, catalog.Bulk), s.Checkpoint(ctx), s.Checkpoint(ctx)))
	for o := s.med.Base(); o < s.med.Base()+40; o++ {
		if _, err := s.compact(ctx, o); !errors.Is(err, atoll.ErrNotExist) && !errors.Is(err, atoll.ErrBusy) {
			no(s.t, err)
		}
	}
}

func (s *secretVolume) clone(name string, version uint64) *secretVolume {
	no(s.t, s.Settled(s.t.Context()))
	rec, err := medium.Clone(s.t.Context(), s.owner.Options(), s.med, version, catalog.Medium{Name: name})
	no(s.t, err)
	return openSecretVolume(s.t, s.owner, rec.ID, s.opts.Mode, s.pages)
}

// plaintextIn lists the segment files that hold a page or a node of the map in plaintext.
func plaintextIn(c *mediumtest.Cluster) (names []string) {
	for name, p := range c.Files() {
		if bytes.HasSuffix([]byte(name), []byte(".seg")) && (bytes.Contains(p, []byte(secretText)) || bytes.Contains(p, []byte("ATVN\x01"))) {
			names = append(names, name)
		}
	}
	return names
}

func onCluster(t *testing.T, name string, fn func(t *testing.T, c *mediumtest.Cluster)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := mediumtest.NewCluster(t, 4)
			defer c.Close()
			fn(t, c)
		})
	})
}

var secretPolicies = map[string]catalog.Policy{"replicated": {Replicas: 2}, "coded": {Replicas: 2, Data: 2, Parity: 1}}

// Siblings share ordinals and not keys. They read their parent's blocks, also after these were
// compacted and the parent was deleted.
func TestEncryptedClones(t *testing.T) {
	for name, policy := range secretPolicies {
		onCluster(t, name, func(t *testing.T, c *mediumtest.Cluster) {
			c.Encrypt()
			ctx, o := t.Context(), c.Owner("a")
			parent := newSecretVolume(t, o, policy, Writethrough)
			no(t, errors.Join(parent.put(1, 1), parent.put(2, 2)))
			version, err := parent.Backup(ctx, BackupOptions{})
			no(t, err)
			one, two := parent.clone("one", version.Number), parent.clone("two", version.Number)
			if a, b := one.med.Info(), two.med.Info(); !a.Encrypted() || a.Plaintext || bytes.Equal(a.Key, b.Key) {
				t.Errorf("clones %+v and %+v", a, b)
			}
			view, err := medium.OpenView(ctx, c.Owner("reader").Options(), parent.id, medium.VersionSpec{Number: version.Number})
			no(t, err)
			old, err := OpenVersion(ctx, view, Options{})
			no(t, err)
			no(t, errors.Join(one.put(3, 5), two.put(4, 5)))
			parent.compactAll()
			time.Sleep(2 * time.Second)
			if _, stored := parent.med.Length(1); stored {
				t.Error("nothing was compacted")
			}
			verifyPages(t, old, parent.pages)
			no(t, errors.Join(old.Close(ctx), view.Close(ctx), parent.Close(ctx), parent.med.Close(ctx), medium.Delete(ctx, o.Options(), parent.id)))
			one.reopen(c.Owner("b")).verify()
			no(t, two.Flatten(ctx, nil))
			two.reopen(c.Owner("c")).verify()
			if files := append(plaintextIn(c), c.Holding([]byte(secretText))...); len(files) > 0 {
				t.Errorf("plaintext in %v", files)
			}
		})
	}
}

// A volume is encrypted under load. It is reported as encrypted exactly when no segment has plaintext, not even a dead
// copy that compaction made.
func TestEncryptExistingVolume(t *testing.T) {
	tiertest.Standard(t)
	if os.Getenv("ATOLL_ENCRYPTED") != "" {
		tiertest.NotApplicable(t, "it begins with a cluster that is not encrypted")
	}
	for name, policy := range secretPolicies {
		for _, mode := range []Mode{Writethrough, Writeback} {
			onCluster(t, fmt.Sprint(name, mode), func(t *testing.T, c *mediumtest.Cluster) { encryptExisting(t, c, policy, mode) })
		}
	}
	onCluster(t, "empty", func(t *testing.T, c *mediumtest.Cluster) {
		s := newSecretVolume(t, c.Owner("a"), catalog.Policy{}, Writethrough)
		no(t, errors.Join(s.put(1, 10), s.Discard(t.Context(), 0, s.Size(), true)))
		c.Encrypt()
		s = s.reopen(c.Owner("b"))
		if no(t, s.Encrypt(t.Context(), s.med, nil)); s.med.Info().Plaintext || len(plaintextIn(c)) > 0 {
			t.Errorf("%+v; plaintext in %v", s.med.Plaintext(), plaintextIn(c))
		}
	})
}

func encryptExisting(t *testing.T, c *mediumtest.Cluster, policy catalog.Policy, mode Mode) {
	ctx := t.Context()
	s := newSecretVolume(t, c.Owner("a"), policy, mode)
	no(t, errors.Join(s.put(1, 1), s.put(2, 2)))
	version, err := s.Backup(ctx, BackupOptions{})
	no(t, err)
	c.Encrypt()
	s = s.reopen(c.Owner("b"))
	clone := s.clone("clone", version.Number)
	if rec := clone.med.Info(); !rec.Encrypted() || !rec.Plaintext {
		t.Errorf("a clone of plaintext: %+v", rec)
	}

	no(t, s.put(3, 7)) // This write opens the volume's lanes.
	var load sync.WaitGroup
	load.Go(func() {
		if err := s.put(4, 4); err != nil {
			t.Error(err)
		}
	})
	stopped, cancel := context.WithCancel(ctx)
	if err := s.Encrypt(stopped, s.med, func(int64, int64) { cancel() }); err == nil {
		t.Error("it went on after it was cancelled")
	}
	no(t, s.Encrypt(ctx, s.med, nil))
	load.Wait()
	s.compactAll() // Compaction copies the version's plaintext into encrypted segments.
	s.verify()
	if rec := s.med.Info(); !rec.Encrypted() || !rec.Plaintext || len(plaintextIn(c)) == 0 {
		t.Fatalf("while a version has plaintext: %+v", rec)
	}

	no(t, errors.Join(s.DeleteVersion(ctx, version.Number), s.Encrypt(ctx, s.med, nil)))
	if !s.med.Info().Plaintext {
		t.Fatal("said to be encrypted while a clone needs its plaintext")
	}
	no(t, errors.Join(clone.Encrypt(ctx, clone.med, nil), s.Encrypt(ctx, s.med, nil)))
	if s.med.Info().Plaintext || clone.med.Info().Plaintext || len(plaintextIn(c)) > 0 {
		t.Errorf("in the end %+v and %+v; plaintext in %v", s.med.Plaintext(), clone.med.Plaintext(), plaintextIn(c))
	}
	s.reopen(c.Owner("c")).verify()
	clone.reopen(c.Owner("d")).verify()
}

// A block that is read with a wrong salt is an error, never wrong bytes.
func TestWrongSaltIsNoticed(t *testing.T) {
	onCluster(t, "view", func(t *testing.T, c *mediumtest.Cluster) {
		c.Encrypt()
		ctx, o := t.Context(), c.Owner("a")
		s := newSecretVolume(t, o, catalog.Policy{}, Writethrough)
		no(t, errors.Join(s.put(1, 60), s.med.Close(ctx))) // There is no checkpoint, so only the head has the salts.
		h, err := o.Catalog.Acquire(ctx, s.id, o.Session)
		no(t, err)
		h.Sealed[0].Salt++
		h.Process = atoll.UUID{}
		_, err = o.Catalog.SwapHead(ctx, h)
		no(t, err)
		if _, err := Open(ctx, OnMedium(o.Open(s.id)), Options{}); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("replay with another salt: %v", err)
		}
	})
}
