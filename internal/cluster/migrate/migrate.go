package migrate

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// A migration changes the records that a catalog below level may have. It must be repeatable, and must write
// each record only if that has not changed since it was read, because a faster server may be serving already.
type migration struct {
	level int
	name  string
	run   func(context.Context, *catalog.Catalog) error
}

// migrations lists them in the order of their levels. A level that only allows something new needs none.
func migrations() []migration {
	return []migration{
		// Servers of 0.4.0 and 0.5.0 bound keys at any level, but may have missed some.
		{8, "bind access keys to the owners of their buckets", bindAccessKeys},
	}
}

const (
	// sessionWait is how long the session of a stopped server may outlast etcd's start, which renews all leases.
	sessionWait = 5 * atoll.LeaseTTL
	// migrationLimit bounds each migration.
	migrationLimit = 10 * time.Minute
)

// Options are what Run needs from its server.
type Options struct {
	Backup func(context.Context) error // Backup saves the catalog durably.
	Log    *slog.Logger
}

// Check returns ErrVersion if the cluster has yet to be migrated. It changes nothing.
func Check(ctx context.Context, cat *catalog.Catalog) error {
	level, err := cat.StoredLevel(ctx)
	if err != nil || level >= catalog.MinLevel {
		return err
	}
	return api.WithHint(fmt.Errorf("the cluster has format level %d, and this program needs %d: %w", level, catalog.MinLevel, atoll.ErrVersion),
		"start the server once, which migrates it")
}

// Run migrates the cluster if it is below catalog.MinLevel. The caller must have no session. Run returns ErrVersion
// while an older server runs, and has then changed nothing.
func Run(ctx context.Context, cat *catalog.Catalog, o Options) error {
	if level, err := cat.StoredLevel(ctx); err != nil || level >= catalog.MinLevel {
		return err
	}
	st, err := awaitOlderServers(ctx, cat)
	if err != nil || st.Cluster.Level >= catalog.MinLevel {
		return err
	}
	from := st.Cluster.Level
	o.Log.Info("migrating the cluster", "from", from, "to", catalog.MinLevel)
	if err := migrate(ctx, cat, st, o); err != nil {
		return fmt.Errorf("migrate the cluster from format level %d: %w", from, err)
	}
	o.Log.Info("cluster migrated", "from", from, "to", catalog.MinLevel)
	return nil
}

func migrate(ctx context.Context, cat *catalog.Catalog, st *catalog.State, o Options) error {
	if st.Restored == nil { // A restored catalog is still its backup, and allows no other until it is reconciled.
		if err := o.Backup(ctx); err != nil {
			return fmt.Errorf("back up the metadata first: %w", err)
		}
	}
	for _, m := range migrations() {
		if st.Cluster.Level >= m.level {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, migrationLimit)
		err := m.run(limited, cat)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	if _, err := awaitOlderServers(ctx, cat); err != nil { // One may have started meanwhile.
		return err
	}
	return cat.RaiseLevel(ctx, catalog.MinLevel)
}

// awaitOlderServers returns a state without sessions, or one that another server has migrated.
func awaitOlderServers(ctx context.Context, cat *catalog.Catalog) (*catalog.State, error) {
	for began := time.Now(); ; {
		st, err := cat.StoredState(ctx)
		if err != nil || len(st.Processes) == 0 || st.Cluster.Level >= catalog.MinLevel {
			return st, err
		}
		if time.Since(began) > sessionWait || retry.Sleep(ctx, atoll.LeaseTTL/3) != nil {
			return nil, refusal(st)
		}
	}
}

func refusal(st *catalog.State) error {
	err := fmt.Errorf("the cluster has format level %d and cannot be migrated to %d while older servers run: %s: %w",
		st.Cluster.Level, catalog.MinLevel, st.RunningServers(), atoll.ErrVersion)
	return api.WithHint(err, `stop all servers, install this release on each, and start them; or, to keep the cluster running, first run `+
		catalog.MinLevelRelease+` on every server and then "atoll cluster finalize"`)
}
