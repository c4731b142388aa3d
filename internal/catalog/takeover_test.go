package catalog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// renewsAnything is a store that confirms every renewal, as a deposed leader of etcd may.
type renewsAnything struct{ KV }

func (r renewsAnything) KeepAlive(ctx context.Context, id LeaseID) error {
	_ = r.KV.KeepAlive(ctx, id)
	return nil
}

// takeover is a medium with its primary and a process that may succeed it.
type takeover struct {
	*testing.T
	store              *kv.Memory
	cat                *Catalog // cat is the successor's catalog.
	primary, successor *Session
	medium             Medium
}

func withTakeover(t *testing.T, kind MediumKind, test func(takeover)) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		a, b := openCatalog(t, renewsAnything{store.Client("a")}), openCatalog(t, store.Client("b"))
		defer a.Close()
		defer b.Close()
		x := takeover{T: t, store: store, cat: b, successor: openSession(t, b, "b")}
		x.primary = must(a.OpenSession(t.Context(), Process{Host: "a", Probes: true}))(t)
		defer x.primary.Close(t.Context())
		defer x.successor.Close(t.Context())
		rec := volume("v")
		rec.Kind = kind
		x.medium = must(a.CreateMedium(t.Context(), rec))(t)
		must(a.Acquire(t.Context(), x.medium.ID, x.primary))(t)
		test(x)
	})
}

func (x takeover) revoke() { x.store.Expire(processKey(x.primary.ID())) }
func (x takeover) cut()    { x.store.Cut("a", true) }
func (x takeover) idle()   { time.Sleep(2 * atoll.LeaseTTL) }

func (x takeover) challenge() {
	if err := x.cat.Challenge(x.Context(), x.primary.ID()); err != nil {
		x.Fatal(err)
	}
}

// acquire takes the medium as early as the catalog allows, and returns the virtual time that passed.
func (x takeover) acquire() time.Duration {
	for begun := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		_, err := x.cat.Acquire(x.Context(), x.medium.ID, x.successor)
		if err == nil {
			return time.Since(begun)
		}
		if !errors.Is(err, atoll.ErrBusy) || time.Since(begun) > time.Minute {
			x.Fatal(err)
		}
	}
}

func TestPrimariesNeverOverlap(t *testing.T) {
	for name, steps := range map[string][]func(takeover){
		"revoked":              {takeover.revoke},
		"revoked and cut":      {takeover.cut, takeover.revoke},
		"unanswered challenge": {takeover.cut, takeover.challenge, takeover.revoke},
		"answered challenge":   {takeover.challenge, takeover.idle, takeover.cut, takeover.revoke},
	} {
		t.Run(name, func(t *testing.T) {
			withTakeover(t, KindVolume, func(x takeover) {
				for _, step := range steps {
					step(x)
				}
				if !x.primary.Valid() {
					x.Fatal("the primary stopped before the takeover began")
				}
				if x.acquire(); x.primary.Valid() {
					x.Error("the old primary still serves")
				}
			})
		})
	}
}

func TestTrashWaitsForRevokedPrimary(t *testing.T) {
	withTakeover(t, KindVolume, func(x takeover) {
		x.cut()
		x.revoke()
		must(x.cat.TrashMedium(x.Context(), x.medium, Trash{}))(x.T)
		if x.primary.Valid() {
			x.Error("the primary still serves a medium whose name is free")
		}
	})
}

func TestChallengeOverlapsLease(t *testing.T) {
	withTakeover(t, KindVolume, func(x takeover) {
		x.cut()
		x.challenge()
		if took := x.acquire(); took > atoll.LeaseTTL+atoll.RenewEvery {
			x.Errorf("the takeover took %v", took)
		}
	})
}

func TestRestartWaitsOnlyForMounts(t *testing.T) {
	for _, kind := range []MediumKind{KindVolume, KindDB, KindFS} {
		withTakeover(t, kind, func(x takeover) {
			x.cut()
			if err := x.cat.EndSession(x.Context(), x.primary.ID()); err != nil {
				x.Fatal(err)
			}
			if took := x.acquire(); (took >= atoll.LeaseUse) != (kind == KindFS) {
				x.Errorf("a medium of kind %s opened after %v", kind, took)
			}
		})
	}
}

// A server whose watch reconnects after the restart of a controller must not take that restart for a broken link.
func TestChallengeFailsWhileStateIsStale(t *testing.T) {
	for name, before := range map[string]func(*Catalog, context.Context, atoll.UUID) error{
		"ended":      (*Catalog).EndSession,
		"challenged": (*Catalog).Challenge,
		"unnoticed":  func(*Catalog, context.Context, atoll.UUID) error { return nil },
	} {
		withTakeover(t, KindVolume, func(x takeover) {
			late := openCatalog(x.T, silentWatch{x.store.Client("late")})
			defer late.Close()
			x.cut()
			if err := before(x.cat, x.Context(), x.primary.ID()); err != nil {
				x.Fatal(err)
			}
			if err := late.Challenge(x.Context(), x.primary.ID()); err == nil {
				x.Errorf("%s: a dead process seems to have answered its challenge", name)
			}
		})
	}
}

// silentWatch is a store whose watches bring no changes.
type silentWatch struct{ KV }

func (s silentWatch) Watch(ctx context.Context, _ string, rev int64) <-chan kv.WatchBatch {
	return s.KV.Watch(ctx, "unused/", rev)
}
