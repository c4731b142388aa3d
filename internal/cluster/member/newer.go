package member

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A majority of the controllers that went back in time can elect a leader that lacks changes which this
// controller has. So after its start and after each election, a controller verifies that the leader has its
// history. If not, it saves its catalog as a backup, and rejoins.

const (
	// historyEvery is shorter than an election takes.
	historyEvery = 250 * time.Millisecond
	// newerPrefix begins the names of those backups in the data directory. Only the operator deletes them.
	newerPrefix = "newer-catalog-"
)

var errNewer = fmt.Errorf("a majority of the controllers went back in time, and lacks changes that this one has: %w", atoll.ErrCorrupt)

// historyCheck verifies the history of a running member. One goroutine uses it.
type historyCheck struct {
	s          *Membership
	etcd       *kv.EtcdServer
	leader     uint64 // leader and rev are the member's position at the last step.
	rev        int64
	unverified *kv.History
	nextTry    time.Time
	failed     bool
}

func newHistoryCheck(s *Membership) *historyCheck {
	c := &historyCheck{s: s, etcd: s.etcdAccess.member(), unverified: s.etcdAccess.unverified}
	if c.etcd != nil {
		c.leader, c.rev = c.etcd.Position()
	}
	return c
}

func (c *historyCheck) step(ctx context.Context) {
	if etcd := c.s.etcdAccess.member(); etcd != c.etcd {
		*c = historyCheck{s: c.s, etcd: etcd}
	}
	if c.etcd == nil || c.failed {
		return
	}
	leader, rev := c.etcd.Position()
	if leader == 0 { // No other leader has changed the database yet.
		c.rev = rev
	}
	if c.unverified == nil && (leader == 0 || leader != c.leader) {
		var err error
		if c.unverified, err = c.etcd.PinHistory(c.rev); err != nil {
			c.s.log.Debug("etcd's history not sampled", "err", err)
		}
	}
	c.leader, c.rev = leader, rev
	if c.unverified == nil || leader == 0 || time.Now().Before(c.nextTry) {
		return
	}
	switch same, err := c.leaderContains(ctx); {
	case err != nil:
		c.nextTry = time.Now().Add(time.Second)
		c.s.log.Debug("etcd's history not verified; retrying", "err", err)
	case same:
		// If the leader has changed meanwhile, the next step asks the new one.
		if now, _ := c.etcd.Position(); now == leader {
			c.unverified.Unpin()
			c.unverified = nil
		}
	default:
		c.failed = true
		c.s.fail(api.WithHint(errNewer, "start this server again; it saves its catalog and rejoins, and \"atoll status\" says how to use that catalog"))
	}
}

// leaderContains asks etcd's leader, because another follower may have the same history as this one.
func (c *historyCheck) leaderContains(ctx context.Context) (bool, error) {
	if c.leader == c.etcd.ID() {
		return c.etcd.KV().Contains(ctx, c.unverified)
	}
	home := c.s.home
	q := home.findQuorumWhere(ctx, c.s.cfg, searchTimeout, home.generation(), func(q *quorumMember) bool {
		return q.leads && q.self.ID == c.etcd.ID()
	})
	if q == nil {
		return false, fmt.Errorf("find etcd's leader: %w", atoll.ErrUnavailable)
	}
	defer q.close()
	return q.store.Contains(ctx, c.unverified)
}

// entriesForSnapshot is the length of the log from which etcd keeps a snapshot in memory.
const entriesForSnapshot = 101

// padLog gives a new cluster enough entries for a snapshot. A leader that went back in time sends its snapshot to a
// follower with a longer log, and Raft panics if there is none.
func padLog(ctx context.Context, etcd *kv.EtcdServer) error {
	_, rev := etcd.Position() // Each revision has an entry.
	var all errgroup.Group
	for range entriesForSnapshot - min(rev, entriesForSnapshot) {
		all.Go(func() error {
			_, err := etcd.KV().Txn(ctx, kv.Txn{Then: []kv.Op{{Key: "/atoll/absent", Delete: true}}})
			return err
		})
	}
	return all.Wait()
}

// keepNewerCatalog saves the catalog of a stopped member as of h.
func (s *Membership) keepNewerCatalog(ctx context.Context, h *kv.History) {
	path := s.home.Path(fmt.Sprint(newerPrefix, h.Rev, ".meta"))
	if err := saveHistory(ctx, h, path); err != nil {
		s.log.Error("the other controllers went back in time, and this server's newer catalog was not saved as a backup; keep etcd's former directory", "err", err)
		return
	}
	s.log.Error("the other controllers went back in time; this server's newer catalog is saved", "path", path, "hint", s.newerCatalogFix(path))
}

func saveHistory(ctx context.Context, h *kv.History, path string) error {
	kvs, err := h.Read(ctx)
	if err != nil {
		return err
	}
	backup, err := catalog.BackupOf(kvs, h.Rev)
	if err != nil {
		return err
	}
	var file bytes.Buffer
	if err := backup.Encode(&file); err != nil {
		return err
	}
	return host.WriteFile(path, file.Bytes())
}

func (s *Membership) newerCatalogFix(path string) string {
	return fmt.Sprintf(`if a disk has newer data too, follow that advice; otherwise, to return to this catalog, stop all controllers, run "atoll cluster recover --data %s --backup %s" on that server, and start it first; `+
		`then, or to keep the present catalog, move the file away`, s.cfg.Data, path)
}

// newerCatalogs returns a problem for each backup that keepNewerCatalog has left.
func (s *Membership) newerCatalogs() (problems []catalog.Problem) {
	entries, _ := os.ReadDir(s.home.dir)
	for _, entry := range entries {
		if name := entry.Name(); strings.HasPrefix(name, newerPrefix) && strings.HasSuffix(name, ".meta") {
			server := s.session().Process().Host
			problems = append(problems, catalog.Problem{
				Code: "catalog-newer-copy", Severity: catalog.SeverityDegraded, Object: server + ": " + name,
				Text: fmt.Sprintf("a majority of the controllers went back in time; server %s has saved the newer catalog", server),
				Fix:  s.newerCatalogFix(s.home.Path(name)),
			})
		}
	}
	return problems
}
