package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/pki"
)

// diagnoseOffice looks at who keeps the metadata, who vouches for servers, and whether
// the releases of the servers fit.
func (b *backend) diagnoseOffice(ctx context.Context) (out []*atollv1.Finding) {
	add := func(level, fix, format string, args ...any) {
		out = append(out, &atollv1.Finding{Level: level, What: fmt.Sprintf(format, args...), Fix: fix})
	}
	const month = 30 * 24 * time.Hour
	me := b.s.home.identity.Member()
	if end := me.Expires(); time.Until(end) < month {
		add("warn", "it should have been renewed by now: look for \"certificate not renewed\" in this server's log", "this server's certificate ends on %s", end.Format(time.DateOnly))
	}
	st := b.s.cat.State()
	if all, err := b.authorities(); err != nil {
		add("fail", "", "authorities not listed: %v", err)
	} else {
		out = append(out, judgeAuthorities(st, all, time.Now())...)
	}
	versions := map[string]bool{}
	for _, p := range st.Processes {
		versions[p.Version] = true
	}
	if len(versions) > 1 {
		add("warn", "upgrade the others, too, one by one", "servers of %d releases run; format level %d is kept until all are new", len(versions), st.Cluster.Level)
	} else if to := catalog.LevelFor(st); to == st.Cluster.Level && to < b.s.opts.level {
		add("warn", "bring all nodes back, or remove those that are lost", "format level %d is kept, since a server that is away may be old", st.Cluster.Level)
	}
	out = append(out, judgeClocks(b.clocks(ctx))...)
	if len(b.s.cfg.Etcd) > 0 || b.s.opts.Demo {
		return out
	}
	r, err := b.ListControllers(ctx, nil)
	if err != nil {
		add("fail", "start the controllers that are down", "controllers not listed: %v", err)
		return out
	}
	return append(out, judgeControllers(r.Controllers, len(st.Processes))...)
}

// clocks asks the other servers for the time, and returns by how much each is at least
// ahead of this one.
func (b *backend) clocks(ctx context.Context) map[string]time.Duration {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout/2)
	defer cancel()
	var mu sync.Mutex
	ahead := map[string]time.Duration{}
	err := b.others(ctx, func(p catalog.Process, c *api.Client) error {
		begun := time.Now()
		r, err := c.Members.GetLoad(api.Forwarding(ctx), message(&atollv1.GetLoadRequest{}))
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		ahead[p.Host] = between(r.Msg.Time.AsTime(), begun, time.Now())
		return nil
	})
	if err != nil {
		b.s.log.Debug("clocks of some servers not known", "err", err) // they are listed as down
	}
	return ahead
}

// between returns by how much a clock is ahead that was read at some time from begun to
// ended, at least: 0 when it may be right.
func between(read, begun, ended time.Time) time.Duration {
	switch {
	case read.After(ended):
		return read.Sub(ended)
	case read.Before(begun):
		return read.Sub(begun)
	}
	return 0
}

// judgeClocks names servers whose clocks are far from this one's.
func judgeClocks(ahead map[string]time.Duration) (out []*atollv1.Finding) {
	const most = 10 * time.Second
	for _, host := range slices.Sorted(maps.Keys(ahead)) {
		if d := ahead[host]; d.Abs() > most {
			how := "ahead of"
			if d < 0 {
				how = "behind"
			}
			out = append(out, &atollv1.Finding{Level: "warn", What: fmt.Sprintf("the clock of %s is %v %s this server's", host, d.Abs().Round(time.Second), how),
				Fix: "have all servers' clocks set by NTP: certificates, schedules and the trash go by them"})
		}
	}
	return out
}

// judgeAuthorities says when the cluster's authority has to be replaced, and what its
// replacement waits for.
func judgeAuthorities(st *catalog.State, all []*atollv1.Authority, now time.Time) (out []*atollv1.Finding) {
	const year = 365 * 24 * time.Hour
	add := func(fix, format string, args ...any) {
		out = append(out, &atollv1.Finding{Level: "warn", What: fmt.Sprintf(format, args...), Fix: fix})
	}
	if end := all[0].Expires.AsTime(); len(all) == 1 && end.Sub(now) < year {
		add(`"atoll certificate replace-authority"; nothing stops for it`, "the cluster's authority ends on %s, and all certificates with it", end.Format(time.DateOnly))
	}
	for _, a := range all[1:] {
		if len(a.Waits) > 0 && now.After(a.From.AsTime().Add(time.Minute)) {
			add(`start them with this release; "atoll certificate revoke SERVER" for those that are gone for good`,
				"a new authority takes over when these servers know it: %s", strings.Join(a.Waits, ", "))
		}
		if a.State != "next" {
			continue
		}
		made, _, err := pki.DescribeCA([]byte(a.Certificate))
		if users := st.Outdated(made); err == nil && len(users) > 0 {
			add(`"atoll user certificate NAME" makes new ones, which are good at once`,
				"the certificates of these users end with the old authority on %s: %s", a.From.AsTime().Format(time.DateOnly), strings.Join(users, ", "))
		}
	}
	return out
}

// judgeControllers says what the number of controllers is good for.
func judgeControllers(list []*atollv1.Controller, servers int) []*atollv1.Finding {
	voters, up := 0, 0
	for _, c := range list {
		if !c.Learner {
			voters++
		}
		if !c.Learner && c.Up {
			up++
		}
	}
	f := &atollv1.Finding{Level: "ok", What: fmt.Sprintf("%d of %d controllers run", up, voters)}
	switch {
	case up < voters:
		f.Level, f.Fix = "warn", "start it; if it is lost: \"atoll controller replace OLD NEW\""
	case voters == 1 && servers >= 3:
		f.Level, f.Fix = "warn", "with two more the cluster bears the loss of one: \"atoll controller add SERVER\""
	case voters%2 == 0:
		f.Level, f.Fix = "warn", fmt.Sprintf("%d bear no more losses than %d: \"atoll controller add SERVER\", or remove one", voters, voters-1)
	}
	return []*atollv1.Finding{f}
}
