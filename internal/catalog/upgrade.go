package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ServerRelease says which program a server runs, or last started with.
type ServerRelease struct {
	Member, Host string
	Release      string // Release is empty if the server has not recorded it.
	Level        int    // Level is 0 if the server has not recorded it.
	Running      bool
}

// String returns the server's name and what is known of its release.
func (s ServerRelease) String() string {
	name := cmp.Or(s.Host, s.Member)
	switch {
	case s.Running:
		return fmt.Sprintf("%s (%s)", name, s.Release)
	case s.Release == "":
		return name + " (not running)"
	}
	return fmt.Sprintf("%s (%s, not running)", name, s.Release)
}

// Upgrade says how far the servers are ahead of the cluster's format level.
type Upgrade struct {
	From, To int             // From is the cluster's level, and To the newest that any server supports.
	Older    []ServerRelease // These servers do not support To. The list is empty if To equals From.
}

// Due reports whether the upgrade lacks only its finalization.
func (u Upgrade) Due() bool { return u.To > u.From && len(u.Older) == 0 }

// maxNamed bounds the servers that a message names.
const maxNamed = 8

// OlderServers names the servers that hold the upgrade up.
func (u Upgrade) OlderServers() string { return nameServers(u.Older) }

// RunningServers names the servers that have a session.
func (st *State) RunningServers() string {
	return nameServers(slices.DeleteFunc(st.serverReleases(), func(s ServerRelease) bool { return !s.Running }))
}

func nameServers(servers []ServerRelease) string {
	var names []string
	for _, s := range servers[:min(len(servers), maxNamed)] {
		names = append(names, s.String())
	}
	if more := len(servers) - maxNamed; more > 0 {
		names = append(names, fmt.Sprint(more, " more"))
	}
	return strings.Join(names, ", ")
}

// Advice says what an operator has to do to raise the level.
func (u Upgrade) Advice() string {
	const finalize = `run "atoll cluster finalize"`
	switch {
	case u.Due():
		return "all servers are upgraded, so " + finalize
	case len(u.Older) == 0:
		return "upgrade all servers, then " + finalize
	}
	advice := "upgrade " + u.OlderServers() + ", then " + finalize
	if i := slices.IndexFunc(u.Older, func(s ServerRelease) bool { return !s.Running }); i >= 0 {
		lost := u.Older[i]
		advice += fmt.Sprintf(`; if %s is lost, remove its nodes and run "atoll certificate revoke %s"`, cmp.Or(lost.Host, "it"), cmp.Or(lost.Member, lost.Host))
	}
	return advice
}

// Upgrade compares the cluster's level with those of all servers that run or could start again.
func (st *State) Upgrade() Upgrade {
	u, servers := Upgrade{From: st.Cluster.Level, To: st.Cluster.Level}, st.serverReleases()
	for _, s := range servers {
		u.To = max(u.To, s.Level)
	}
	if u.To > u.From {
		u.Older = slices.DeleteFunc(servers, func(s ServerRelease) bool { return s.Level == u.To })
	}
	return u
}

// serverReleases lists the servers that run, have a node, or have a certificate that is not revoked.
func (st *State) serverReleases() []ServerRelease {
	all := map[string]ServerRelease{}
	for _, n := range st.Nodes {
		if n.State != NodeRemoved && !n.Up {
			all[n.Member] = ServerRelease{Member: n.Member, Host: n.Host}
		}
	}
	for _, c := range st.Certificates {
		if c.Server != "" && c.Valid() {
			all[c.Server] = ServerRelease{Member: c.Server, Host: c.Host, Release: c.Release, Level: c.Level}
		}
	}
	for _, p := range st.Processes { // A restarted server has two records for a moment, and the older program counts.
		if have := all[p.Member]; !have.Running || p.Level < have.Level {
			all[p.Member] = ServerRelease{Member: p.Member, Host: p.Host, Release: p.Version, Level: p.Level, Running: true}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b ServerRelease) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.Member, b.Member))
	})
}

// RequireLevel returns nil if the cluster has a format level. Otherwise it returns an error of the given kind,
// which says that what needs the level, and how to raise it.
func (st *State) RequireLevel(level int, what string, kind error) error {
	if st.Cluster.Level >= level {
		return nil
	}
	return fmt.Errorf("%s needs format level %d, and the cluster has %d; %s: %w", what, level, st.Cluster.Level, st.Upgrade().Advice(), kind)
}

// StoredState reads the whole state from the store, for a step that must not rest on an outdated one.
func (c *Catalog) StoredState(ctx context.Context) (*State, error) {
	_, fresh, err := c.reload(ctx)
	if err != nil {
		return nil, err
	}
	return &fresh.State, nil
}

// Finalize raises the cluster's format level to that of its servers, unless dryRun is set. It reads the
// state again, because the step cannot be undone, and returns ErrVersion while a server is older.
func (c *Catalog) Finalize(ctx context.Context, dryRun bool) (Upgrade, error) {
	fresh, err := c.StoredState(ctx)
	if err != nil {
		return Upgrade{}, fmt.Errorf("finalize the upgrade: %w", err)
	}
	u := fresh.Upgrade()
	if len(u.Older) > 0 {
		return u, fmt.Errorf("finalize the upgrade: not all servers support format level %d: %w", u.To, atoll.ErrVersion)
	}
	if dryRun || !u.Due() {
		return u, nil
	}
	return u, c.RaiseLevel(ctx, u.To)
}
