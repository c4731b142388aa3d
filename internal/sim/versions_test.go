package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// keeper backs the volume up, restores it and deletes versions, through whoever
// serves it, while faults happen. What a version holds is what a read of all
// pages at the moment of the backup would have seen, and a restore writes that
// to all pages at one moment: so both go into the history, and the checker asks
// of each page whether it can be.
type keeper struct {
	w     *world
	rng   *rand.Rand
	kept  []*saved
	spare []uint64 // versions that are deleted some time, and never restored
}

// saved is a version that stays until the end, and the restores to it.
type saved struct {
	number   uint64
	backup   *op
	restores []*op
}

func (k *keeper) run(ctx context.Context) {
	for k.w.sleep(ctx, "keeper", time.Duration(100+k.rng.IntN(900))*time.Millisecond) {
		for _, g := range k.w.gateways {
			if s, _ := g.serves(); s != nil {
				k.step(s)
				s.calls.Done()
				break
			}
		}
	}
}

func (k *keeper) step(s *serving) {
	ctx, cancel := context.WithTimeout(context.Background(), opTimeout)
	defer cancel()
	switch x := k.rng.IntN(12); {
	case x >= 10: // The history has no entry for this, since it must change nothing.
		_, cost, err := s.vol.Reorder(ctx, []uint32{0}, 1<<30)
		k.w.note("reorder", cost, kindOf(err))
	case x < 2 && len(k.kept) > 0:
		v := k.kept[k.rng.IntN(len(k.kept))]
		o := &op{client: "keeper", era: s.era, kind: opRestore, pages: k.w.cfg.pages, fua: true}
		k.w.history.begin(o)
		v.restores = append(v.restores, o)
		k.ended(s, o, s.vol.Restore(ctx, v.number))
	case x < 5 && len(k.spare) > 0:
		i := k.rng.IntN(len(k.spare))
		err := s.vol.DeleteVersion(ctx, k.spare[i])
		k.w.note("delete", k.spare[i], kindOf(err))
		if err == nil || errors.Is(err, atoll.ErrNotExist) { // one of unknown outcome may be gone
			k.spare = append(k.spare[:i], k.spare[i+1:]...)
		}
	default:
		o := &op{client: "keeper", era: s.era, kind: opRead, pages: k.w.cfg.pages}
		k.w.history.begin(o)
		v, err := s.vol.Backup(ctx, volume.BackupOptions{})
		o.got = make([]uint32, o.pages)
		k.ended(s, o, err)
		switch {
		case err != nil:
		case k.rng.IntN(2) == 0:
			k.spare = append(k.spare, v.Number)
			o.ret = never // nobody will look at it
		default:
			k.kept = append(k.kept, &saved{number: v.Number, backup: o})
		}
	}
}

// ended notes how an operation ended; after an error that stays the volume is
// opened again.
func (k *keeper) ended(s *serving, o *op, err error) {
	k.w.history.end(o, err)
	if o.ended-o.call > opTimeout+time.Second {
		k.w.broken("I9: %v took %v", o, o.ended-o.call)
	}
	if err != nil && !errors.Is(err, atoll.ErrClosed) && !errors.Is(err, atoll.ErrFenced) {
		s.fail()
	}
}

// look reads all versions that are to be there and completes the history.
func (k *keeper) look(s *serving) {
	ctx, cancel := context.WithTimeout(k.w.ctx, time.Minute)
	defer cancel()
	if err := s.vol.Settled(ctx); err != nil {
		k.w.broken("I9: versions are not written out: %w", err)
	}
	for _, v := range k.kept {
		got, err := k.read(ctx, s, v.number)
		if err != nil {
			k.w.broken("I1: version %d, made by %v: %w", v.number, v.backup, err)
			continue
		}
		v.backup.got = got
		for _, o := range v.restores {
			o.vals = got
		}
	}
	k.w.note("versions", len(k.kept))
}

func (k *keeper) read(ctx context.Context, s *serving, number uint64) ([]uint32, error) {
	view, err := medium.OpenView(ctx, s.opts, k.w.volume, medium.VersionSpec{Number: number})
	if err != nil {
		return nil, err
	}
	defer view.Close(context.WithoutCancel(ctx))
	v, err := volume.OpenVersion(ctx, view, volume.Options{CacheBytes: 64 << 10, Log: k.w.logger("keeper")})
	if err != nil {
		return nil, err
	}
	defer v.Abort()
	got, p := make([]uint32, k.w.cfg.pages), make([]byte, atoll.BlockSize)
	for i := range got {
		if err := v.Read(ctx, p, int64(i)*atoll.BlockSize); err != nil {
			return nil, err
		}
		var ok bool
		if got[i], ok = parse(p, i); !ok {
			return nil, fmt.Errorf("I5: page %d has bytes that nobody wrote there: %w", i, atoll.ErrCorrupt)
		}
	}
	return got, nil
}

// TestVersions runs seeds in which the volume is backed up, restored and loses
// versions meanwhile. ATOLL_SIM_VERSIONS sets how many, ATOLL_SIM_VERSION runs
// one and prints its trace.
func TestVersions(t *testing.T) {
	count, first := 60, 0
	for name, v := range map[string]*int{"ATOLL_SIM_VERSIONS": &count, "ATOLL_SIM_VERSION": &first} {
		if s := os.Getenv(name); s != "" {
			n, err := strconv.Atoi(s)
			if err != nil {
				t.Fatal(err)
			}
			*v = n
		}
	}
	one := os.Getenv("ATOLL_SIM_VERSION") != ""
	if one {
		count = 1
	}
	versions := 0
	for seed := first; seed < first+count && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			cfg := newConfig(uint64(seed), []family{mixed, blackouts, takeovers, networks}[seed%4])
			cfg.versions, cfg.trace = true, one
			r := run(t, cfg)
			if one && testing.Verbose() {
				for _, l := range r.log {
					fmt.Println(l)
				}
			}
			if r.err != nil {
				t.Fatalf("%v\nrepeat: ATOLL_SIM_VERSION=%d go test ./internal/sim -run 'TestVersions$' -v", r.err, seed)
			}
			for _, o := range r.hist.ops {
				if o.client == "keeper" && o.ret != never {
					versions++
				}
			}
		})
	}
	t.Logf("%d seeds, %d backups and restores checked", count, versions)
}

// TestCheckerSeesVersions has versions hold a page that was written only after
// them: the checker must see it.
func TestCheckerSeesVersions(t *testing.T) {
	for seed := range uint64(20) { // Not every history has a write after a version.
		if falsifyVersions(t, seed) > 0 {
			return
		}
	}
	t.Fatal("no version to change")
}

// falsifyVersions returns how many versions of a seed's history it has changed.
func falsifyVersions(t *testing.T, seed uint64) int {
	cfg := newConfig(seed, mixed)
	cfg.versions, cfg.pages = true, 8
	r := run(t, cfg)
	if r.err != nil {
		t.Fatal(r.err)
	}
	found := 0
	for _, o := range r.hist.ops {
		if o.client != "keeper" || o.kind != opRead || o.ret == never {
			continue
		}
		for _, later := range r.hist.ops {
			if later.kind != opWrite || later.page != 0 || later.call < o.ret {
				continue
			}
			was := o.got[0]
			o.got[0] = later.val
			if checkPage(r.hist, 0, cfg.mode == volume.Writethrough) == nil {
				t.Fatalf("%v has what %v wrote, and it was not seen", o, later)
			}
			o.got[0] = was
			found++
			break
		}
	}
	return found
}
