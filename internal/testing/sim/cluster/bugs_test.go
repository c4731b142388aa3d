package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// knownBugs undo fixes in the product. In a patch, BUG stands for whether its bug is switched on.
var knownBugs = []struct {
	name    string
	focus   *focus
	patches []patch
}{
	{"dead-disk-stays", only((*world).loseDisk).times(3), []patch{{"internal/server/maintenance/worker.go", "w.shed, w.reassign,", "w.shed, func(ctx context.Context) { if !BUG { w.reassign(ctx) } },"}}},
	{"repair-deadlock", only((*world).loseDisk).times(2).with("replicas=2"), []patch{{"internal/storage/controller/repair.go", "return !set.Leaving(id) && !readable(", "return !BUG && !set.Leaving(id) && !readable("}}},
	{"clone-redundancy", only((*world).storm).doing("clone", "redundancy").under("reset").with("replicas=1", "replicas=3"), []patch{{"internal/server/health/clones.go", "(weakest string) {", "(weakest string) { if BUG { return }"}}},
	{"status-misses-loss", only((*world).rot).times(2).of(writethrough), []patch{{"internal/medium/volume/read.go", "if v.opts.OnDamage != nil {", "if !BUG && v.opts.OnDamage != nil {"}}},
	{"footer-needs-space", only((*world).crashOnFullDisks).times(2), []patch{{"internal/storage/stream/recover.go", "if extendErrs[k] != nil {", "if BUG && err != nil { r.core.failed(i, errors.New(err.Error())) } else if extendErrs[k] != nil {"}}},
	{"unopened-handle", only((*world).storm).under("kill"), []patch{
		{"internal/primary/mediaset/set.go", "func usableOf(", "func (v *Set) All() []*Handle { if BUG { return slices.Collect(maps.Values(v.mu.open)) }; return v.Handles() }\nfunc usableOf("},
		{"internal/server/service/describe.go", "range ds.media.Handles() {\n\t\tg.open", "range ds.media.All() {\n\t\tg.open"},
		{"internal/server/service/describe.go", "o := g.open[r.ID]; o != nil {", "o := g.open[r.ID]; o != nil && ds.media.IsPrimary(r.ID) {"},
	}},
	{"absent-replica", only((*world).failover).times(3).with("replicas=2"), []patch{{"internal/storage/stream/core_recover.go", "&& r.tentative ||", "&& r.tentative && !BUG ||"}}},
	{"early-answer", only((*world).storm).under("blackout"), []patch{{"internal/storage/stream/core_writer.go", "!(c.cfg.bugs.AckBeforeDurable &&", "!(BUG &&"}}},
	{"no-flush", only((*world).storm).under("blackout"), []patch{{"internal/storage/node/commit.go", "r.base.Bytes(), !r.loose)", "r.base.Bytes(), !r.loose && !BUG)"}}},
	{"no-fence", only((*world).outliveLease).times(3).of(writethrough), []patch{
		{"internal/storage/node/tail.go", "case request < l.fence:", "case request < l.fence && !BUG:"},
		{"internal/storage/node/tail.go", "case l.sealed:", "case l.sealed && !BUG:"},
	}},
	{"shortest-replica", only((*world).storm).under("blackout", "broken link"), []patch{{"internal/storage/stream/core_recover.go", "if r.bugs.Shortest {", "if BUG {"}}},
	{"silent-replica", only((*world).failover).times(2), []patch{{"internal/storage/stream/core_recover.go", "|| r.bugs.DropSilent {", "|| BUG {"}}},
	{"reused-key-stream", only((*world).startEncrypting).under("reset"), []patch{{"internal/base/crypt/cipher.go", "(c [aes.BlockSize]byte) {", "(c [aes.BlockSize]byte) { if BUG { s.Salt, s.Ordinal = 0, 0 }"}}},
	{"unrevoked-lease", only((*world).storm).of(fileSystem).under("reset"), []patch{{"internal/gateway/fuse/readleases.go", "if s.invalidateLease(ctx, l) {", "if BUG || s.invalidateLease(ctx, l) {"}}},
	{"ignored-write-lease", only((*world).unpack).times(2), []patch{{"internal/medium/fs/writeleases.go", "if c == f.trash.c ||", "if BUG || c == f.trash.c ||"}}},
	{"stale-new-directory", only((*world).unpack).times(2), []patch{{"internal/gateway/fuse/newdirs.go", "{ return d.node == node })", "{ return d.node == node && !BUG })"}}},
	{"reverted-catalog", only((*world).revertCatalog), []patch{{"internal/cluster/disks/counter.go", "return c.confirmed > r.Value &&", "return !BUG && c.confirmed > r.Value &&"}}},
	{"reverted-disk", only((*world).revertDisk), []patch{{"internal/cluster/disks/counter.go", "r.Reverted = true", "r.Reverted = !BUG"}}},
	{"full-head", only((*world).longOutage).of(writethrough).under("firewalls"), []patch{
		{"internal/medium/head.go", "if lane == catalog.Shards && len(h.Sealed)", "if (BUG || lane == catalog.Shards) && len(h.Sealed)"},
		{"internal/medium/outage.go", "if len(h.Dropped) < 2*manifestAfter {", "if BUG || len(h.Dropped) < 2*manifestAfter {"},
	}},
	{"nested-freeze", only((*world).copyBelowMinimum), []patch{{"internal/primary/mediaset/freeze.go", "if err := refuseBelowMinimum(open); err != nil {\n\t\treturn err", `if BUG {
		if open = slices.SortedFunc(slices.Values(open), func(a, b *Handle) int { return cmp.Compare(a.id, b.id) }); len(open) == 0 { return fn(ctx) }
		return open[0].freezeEngine(ctx, func(ctx context.Context) error { return whileFrozen(ctx, open[1:], fn) })
	}
	if err := refuseBelowMinimum(open); err != nil { return err`}}},
	{"early-unlock", only((*world).stormAgainstLocks, (*world).outliveLocks).under("reset"), []patch{{"internal/medium/fs/versioning.go", "now.Reached(l.end(now)):", "now.Reached(l.end(now)) || BUG && now.Now.After(l.end(now).Add(-time.Minute)):"}}},
	{"purged-lock", only((*world).stormAgainstLocks).under("reset"), []patch{{"internal/catalog/locks.go", "m.Lock.Holds(now) {\n\t\treturn m.Lock.Refusal", "!BUG && m.Lock.Holds(now) {\n\t\treturn m.Lock.Refusal"}}},
	{"short-retention", only((*world).copyBelowMinimum), []patch{{"internal/backup/offsite/retention.go", "periods := map[time.Time]bool{}", "periods := map[time.Time]bool{}; if BUG { r.Keep = 1 }"}}},
	{"name-passes-on", only((*world).storm).doing("reused name").under("reset"), []patch{{"internal/catalog/references.go", "moves := old.Name", "if BUG { return nil }; moves := old.Name"}}},
}

// bugPatches puts all known bugs into one program, whose environment switches one on.
func bugPatches() (all []patch) {
	for _, bug := range knownBugs {
		for _, p := range bug.patches {
			if strings.Contains(p.new, "BUG") {
				alias := fmt.Sprint("os", len(all))
				p.new = strings.ReplaceAll(p.new, "BUG", fmt.Sprintf(`(%s.Getenv("ATOLL_SIM_BUG") == %q)`, alias, bug.name))
				all = append(all, patch{p.file, "\nimport (", "\nimport (" + alias + ` "os";`})
			}
			all = append(all, p)
		}
	}
	return all
}

func TestBugPatchesFit(t *testing.T) {
	clienttest.Succeeds(t)(writeOverlay(t.TempDir(), projectRoot, bugPatches()))
}

// TestFindsKnownBugs searches for each known bug within its focus. The seed that finds it must pass without the bug.
func TestFindsKnownBugs(t *testing.T) {
	if os.Getenv("SIM_BUGS") == "" {
		tiertest.Separate(t, "make simulate-bugs")
	}
	const maxSeeds = 200
	path := build(t, bugPatches()...)
	for _, bug := range knownBugs {
		t.Run(bug.name, func(t *testing.T) {
			var found *outcome
			seeds := func(yield func(uint64) bool) {
				for seed := uint64(1); seed <= maxSeeds && found == nil && yield(seed); seed++ {
				}
			}
			program{path: path, script: bug.name, bug: bug.name}.runAll(seeds, func(o outcome) {
				if o.finding != "" && found == nil {
					found = &o
				}
			})
			if found == nil {
				t.Fatalf("%d seeds do not find it", maxSeeds)
			}
			t.Logf("seed %d: %s", found.seed, found.finding)
			if o := (program{path: path, script: bug.name}).run(found.seed); o.finding != "" {
				t.Errorf("the seed fails without the bug too: %s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
			}
		})
	}
}
