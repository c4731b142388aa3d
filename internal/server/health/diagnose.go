package health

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
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// OpenGateway is a gateway whose clients need no credential. Flag is the setting that changes that.
type OpenGateway struct{ Name, Addr, Flag string }

// Diagnose returns the problems that status lists, followed by further findings.
// It measures the disks only for administrators.
func (s *Monitor) Diagnose(ctx context.Context) ([]*atollv1.Finding, error) {
	var more []*atollv1.Finding
	_, err := s.WithSession(ctx, func(ctx context.Context) error {
		found := s.diagnoseMembership(ctx)
		users, err := s.cat.Users(ctx)
		if err != nil {
			return err
		}
		more = found
		if slices.ContainsFunc(users, func(u catalog.User) bool { return u.Hash != "" }) {
			for _, g := range s.opts.OpenGateways() {
				more = append(more, &atollv1.Finding{Level: "warn", What: "users have passwords, but " + g.Name + " clients are not authenticated",
					Fix: g.Flag + ", unless everyone who can reach " + g.Addr + " may act as any user"})
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	out := append(healthFindings(VisibleHealth(s.Health(), !PlainUser(ctx))), more...)
	if !PlainUser(ctx) && !api.CallerOf(ctx).Viewer { // The probe writes to the disks.
		out = slices.Concat(out, s.probeDisks(ctx), s.opts.DiagnoseSignOn(ctx))
	}
	return out, nil
}

// healthFindings turns the list of problems into findings. A disk that hangs or fails needs
// a person, so it is a failure even while the cluster is only degraded.
func healthFindings(h controller.Summary) []*atollv1.Finding {
	level := map[controller.Grade]string{controller.Healthy: "ok", controller.Degraded: "warn", controller.Critical: "fail"}[h.Grade]
	out := []*atollv1.Finding{{Level: level, What: "cluster is " + string(h.Grade)}}
	for _, p := range h.Problems {
		f := &atollv1.Finding{Level: "warn", What: p.Text, Fix: p.Fix, Code: p.Code}
		if p.Severity == catalog.SeverityCritical || p.Code == "node-silent" || p.Code == "node-read-only" {
			f.Level = "fail"
		}
		out = append(out, f)
	}
	return out
}

// diagnoseMembership checks the certificates, the servers' releases and clocks, and the controllers.
func (s *Monitor) diagnoseMembership(ctx context.Context) (out []*atollv1.Finding) {
	add := func(level, fix, format string, args ...any) {
		out = append(out, &atollv1.Finding{Level: level, What: fmt.Sprintf(format, args...), Fix: fix})
	}
	const month = 30 * 24 * time.Hour
	me := s.membership.Certificate()
	if begins, _ := me.CAValidity(); s.cat.Clock().Now().Before(begins) {
		add("warn", `if the clock is right, run "atoll certificate replace-authority --after 0s"`,
			"the cluster's CA is not valid before %s UTC, so TLS clients refuse it: it was made under a clock that was ahead", begins.Format(time.DateTime))
	}
	if err := s.membership.CheckValidity(); err != nil {
		add("fail", api.Hint(err), "%v", err)
	} else if end := me.Expires(); time.Until(end) < month {
		add("warn", "it should have been renewed by now: look for \"certificate not renewed\" in this server's log", "this server's certificate expires on %s", end.Format(time.DateOnly))
	}
	if supplied := s.membership.SuppliedCertificate(); supplied != nil {
		// Public CAs' certificates last from days to a year, and their clients renew them with a third left.
		pair, err := supplied.Current()
		if leaf := pair.Leaf; err != nil {
			add("warn", "correct the files; until then the previous certificate is used", "this server's tls-cert cannot be reloaded: %v", err)
		} else if time.Until(leaf.NotAfter) < leaf.NotAfter.Sub(leaf.NotBefore)/6 {
			add("warn", "renew its files; the server reloads them", "this server's tls-cert expires on %s", leaf.NotAfter.Format(time.DateOnly))
		}
	}
	st := s.cat.State()
	if all, err := s.membership.Authorities(); err != nil {
		add("fail", "", "cannot list the CAs: %v", err)
	} else {
		out = append(out, judgeAuthorities(st, all, time.Now())...)
	}
	versions := map[string]bool{}
	for _, p := range st.Processes {
		versions[p.Version] = true
	}
	if len(versions) > 1 {
		add("warn", "upgrade the other servers, one at a time", "servers run %d different releases", len(versions))
	}
	out = append(out, judgeClocks(s.Clocks(ctx))...)
	if s.opts.ExternalEtcd || s.opts.Demo {
		return out
	}
	r, err := s.membership.ListControllers(ctx, nil)
	if err != nil {
		add("fail", "start the controllers that are down", "cannot list the controllers: %v", err)
		return out
	}
	return append(out, judgeControllers(r.Controllers, len(st.Processes))...)
}

// Clocks asks the other servers for the time, and returns by how much each is at least
// ahead of this one.
func (s *Monitor) Clocks(ctx context.Context) map[string]time.Duration {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout/2)
	defer cancel()
	var mu sync.Mutex
	ahead := map[string]time.Duration{}
	err := s.router.Others(ctx, func(p catalog.Process, c *api.Client) error {
		begun := s.cat.Clock().Wall()
		r, err := c.Members.GetLoad(api.Forwarding(ctx), &atollv1.GetLoadRequest{})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		ahead[p.Host] = between(r.Time.AsTime(), begun, s.cat.Clock().Wall())
		return nil
	})
	if err != nil {
		s.log.Debug("clocks of some servers not known", "err", err) // Those servers are listed as down.
	}
	return ahead
}

// between returns the smallest possible offset of a clock that was read between begun and ended. It returns 0
// if the clock may be right.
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
	for _, host := range slices.Sorted(maps.Keys(ahead)) {
		if d := ahead[host]; d.Abs() > clock.MaxSkew {
			how := "ahead of"
			if d < 0 {
				how = "behind"
			}
			out = append(out, &atollv1.Finding{Level: "warn", What: fmt.Sprintf("the clock of %s is %v %s this server's", host, d.Abs().Round(time.Second), how),
				Fix: fixClockSkew})
		}
	}
	return out
}

// judgeAuthorities warns when the cluster's CA must be rotated, and reports what a rotation waits for.
func judgeAuthorities(st *catalog.State, all []*atollv1.Authority, now time.Time) (out []*atollv1.Finding) {
	const year = 365 * 24 * time.Hour
	add := func(fix, format string, args ...any) {
		out = append(out, &atollv1.Finding{Level: "warn", What: fmt.Sprintf(format, args...), Fix: fix})
	}
	if end := all[0].Expires.AsTime(); len(all) == 1 && end.Sub(now) < year {
		add(`"atoll certificate replace-authority" rotates it without downtime`, "the cluster's CA expires on %s, and all certificates with it", end.Format(time.DateOnly))
	}
	for _, a := range all[1:] {
		if len(a.Waits) > 0 && now.After(a.From.AsTime().Add(time.Minute)) {
			add(`start them with this release; "atoll certificate revoke SERVER" for those that are permanently gone`,
				"the CA rotation is waiting for these servers: %s", strings.Join(a.Waits, ", "))
		}
		if a.State != "next" {
			continue
		}
		made, _, err := pki.DescribeCA([]byte(a.Certificate))
		if users := st.Outdated(made); err == nil && len(users) > 0 {
			add(`"atoll user certificate NAME" issues new ones, which are valid immediately`,
				"the certificates of these users expire with the old CA on %s: %s", a.From.AsTime().Format(time.DateOnly), strings.Join(users, ", "))
		}
	}
	return out
}

// judgeControllers warns if a controller is down, or if another number of them would be a better choice.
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
	f := &atollv1.Finding{Level: "ok", What: fmt.Sprintf("%d of %d controllers are up", up, voters)}
	switch {
	case up < voters:
		f.Code = "controller-down"
		f.Level, f.Fix = "warn", "start it; if it is lost: \"atoll controller replace OLD NEW\""
	case voters == 1 && servers >= 3:
		f.Level, f.Fix = "warn", "add two more to tolerate the loss of one: \"atoll controller add SERVER\""
	case voters%2 == 0:
		f.Level, f.Fix = "warn", fmt.Sprintf("%d tolerate no more failures than %d: \"atoll controller add SERVER\", or remove one", voters, voters-1)
	}
	return []*atollv1.Finding{f}
}
