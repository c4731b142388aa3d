package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// Health is one list of problems, made by controller.Health from the catalog's state. What
// only one server can see, it publishes there: in its process's record, or as a defect of a
// medium. A server adds its own problems to the list directly, too, since the catalog may be
// what is broken.

const (
	monitorEvery = time.Second
	// controllersEvery is how often the leader checks whether all controllers run.
	controllersEvery = 3 * time.Second
	// quorumWait is how long a caller waits for a lapsed session to be renewed.
	quorumWait = time.Second

	codeJobFailing = "job-failing"
)

// Options are what a monitor needs.
type Options struct {
	Catalog    *catalog.Catalog
	Nodes      *stream.Nodes
	Membership *member.Membership
	Disks      *disks.Set
	Media      *mediaset.Set
	Router     *route.Router
	Jobs       *periodic.Runner
	Net        host.Net       // Net reaches the webhook.
	Keys       *crypt.Keyring // Keys decrypts its URL.
	// Session returns the server's present session, Leads whether it is the elected controller.
	Session func() *catalog.Session
	Leads   func() bool
	// Note records an event.
	Note func(context.Context, catalog.Event)
	// Group counts probes of disks, which may outlast the call that began them.
	Group    *sync.WaitGroup
	Log      *slog.Logger
	Registry prometheus.Registerer

	Data         string // Data is the data directory.
	Replicas     int    // Replicas is the default for new media; 0 derives it from the node count.
	ExternalEtcd bool
	OpenGateways func() []OpenGateway
	PingRedis    func(context.Context) error
	Yield        func() // Yield waits for a processor as other work would.
	Demo         bool

	DiagnoseSignOn func(context.Context) []*atollv1.Finding
}

// New returns a monitor whose checks do not run yet.
func New(o Options) *Monitor {
	return &Monitor{
		opts: o, cat: o.Catalog, nodes: o.Nodes, membership: o.Membership, disks: o.Disks, volumes: o.Media, router: o.Router,
		session: o.Session, leads: o.Leads, note: o.Note, wg: o.Group, log: o.Log,
	}
}

// Monitor runs a server's health checks and holds their latest findings.
type Monitor struct {
	opts       Options
	cat        *catalog.Catalog
	nodes      *stream.Nodes
	membership *member.Membership
	disks      *disks.Set
	volumes    *mediaset.Set
	router     *route.Router
	session    func() *catalog.Session
	leads      func() bool
	note       func(context.Context, catalog.Event)
	wg         *sync.WaitGroup
	log        *slog.Logger

	probes sync.Map // probes maps each directory to a semaphore, a chan struct{} of capacity 1.

	processor processorGauge

	mu struct {
		sync.Mutex
		etcd        kv.EtcdStatus     // The status is zero if etcd does not answer.
		controllers []catalog.Problem // checkControllers sets this field.
		gateways    []catalog.Problem
		media       []catalog.Problem
		webhook     []catalog.Problem
		clocks      []catalog.Problem
		redis       []catalog.Problem
	}
}

// Start starts the health checks, and the repairs of media that follow from them.
func (s *Monitor) Start(ctx context.Context) (stop func() error) {
	s.opts.Registry.MustRegister(healthCollector{s}, newCopyCollector(s))
	job := func(name string, run func(context.Context) error) func(context.Context) {
		return func(ctx context.Context) { s.opts.Jobs.Every(ctx, monitorEvery, periodic.Job{Name: name, Run: run}) }
	}
	return periodic.Start(ctx,
		periodic.Loop(monitorEvery, (&publisher{s: s}).step),
		periodic.Loop(monitorEvery, s.checkOpenMedia),
		periodic.Loop(monitorEvery, s.KeepAllReplicas),
		periodic.Loop(controllersEvery, s.checkControllers),
		periodic.Loop(monitorEvery, (&clockWatcher{s: s}).step),
		func(ctx context.Context) { s.processor.run(ctx, s.opts.Yield) },
		periodic.Loop(redisProbeEvery, s.checkRedis),
		job("check the gateways", s.checkGateways),
		s.membership.KeepGatewayRecord,
		job("revise replica counts", NewReplicaAudit(s).step),
		periodic.Loop(monitorEvery, (&defectMaintainer{s: s}).step),
		job("record alerts", (&notifier{s: s}).step),
	)
}

// Health returns the health of the cluster as this server sees it. It does not block.
func (s *Monitor) Health() controller.Summary {
	_, h := s.Judge()
	return h
}

// Judge is Health, and also returns the state that it has judged.
func (s *Monitor) Judge() (*catalog.State, controller.Summary) {
	st, me := *s.cat.State(), s.session().ID()
	if p, is := st.Processes[me]; is && len(p.Problems) > 0 { // The recorded problems may be out of date.
		p.Problems = nil
		st.Processes = maps.Clone(st.Processes)
		st.Processes[me] = p
	}
	st.Defects = s.knownDefects(&st)
	return &st, controller.Health(&st, slices.Concat(s.sessionProblems(), s.ownProblems())...)
}

// ownProblems lists what this server has to publish, the worst first.
func (s *Monitor) ownProblems() []catalog.Problem {
	st := s.cat.State()
	host := s.session().Process().Host
	more := append(s.disks.Problems(st, host), s.membership.Superseded()...)
	more = append(more, s.membership.ControllerProblems()...)
	more = append(more, controller.ProcessorProblems(host, s.processor.wait())...)
	if s.leads() {
		more = append(more, copyProblems(st, s.cat.Clock().Now())...)
	}
	if err := s.membership.EtcdMaintenanceError(); err != nil {
		more = append(more, catalog.Problem{
			Code: "catalog-maintenance", Severity: catalog.SeverityNote, Object: host,
			Text: fmt.Sprintf("%s cannot compact or defragment the catalog: %v", host, err), Fix: cmp.Or(api.Hint(err), "the server retries; see its log for details"),
		})
	}
	jobs := s.jobProblems(host)
	s.mu.Lock()
	defer s.mu.Unlock()
	return controller.Summarize(slices.Concat(catalogProblems(s.mu.etcd, st.Fullness), s.mu.controllers, s.mu.gateways, more, s.mu.media, s.mu.webhook, s.mu.clocks, s.mu.redis, jobs)).Problems
}

// jobProblems lists the background jobs that keep failing, unless an unusable catalog explains that.
// They are private, because an error may name any user's medium.
func (s *Monitor) jobProblems(host string) (out []catalog.Problem) {
	failing := s.opts.Jobs.Failing()
	if len(failing) == 0 || s.Healthy() != nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(failing)) {
		firstLine, _, _ := strings.Cut(failing[name].Error(), "\n")
		out = append(out, catalog.Problem{
			Code: codeJobFailing, Severity: catalog.SeverityNote, Object: host + ": " + name, Private: true,
			Text: fmt.Sprintf("server %s cannot %s: %s", host, name, firstLine), Fix: "the server retries; see its log for details",
		}.Shortened())
	}
	return out
}

// sessionProblems says why this server cannot use the catalog, if it cannot.
func (s *Monitor) sessionProblems() []catalog.Problem {
	if s.HasQuorum() {
		return nil
	}
	return s.NoQuorum()
}

// HasQuorum implements api.Monitor.
func (s *Monitor) HasQuorum() bool { return s.session().Valid() }

// NoQuorum returns the problem of a server whose session is not renewed, followed by one for each
// server that the catalog last knew as running and that does not answer now.
func (s *Monitor) NoQuorum() []catalog.Problem {
	var silent []catalog.Problem
	for _, p := range s.cat.State().Processes {
		if answers, known := s.router.Reachable(p); known && !answers {
			silent = append(silent, catalog.Problem{
				Code: "server-silent", Severity: catalog.SeverityDegraded, Object: p.Wire,
				Text: fmt.Sprintf("server %s (%s) does not answer", p.Host, p.Wire), Fix: "start it, or repair the network to it",
			})
		}
	}
	slices.SortFunc(silent, func(a, b catalog.Problem) int { return cmp.Compare(a.Text, b.Text) })
	return append([]catalog.Problem{s.quorumProblem()}, silent...)
}

// quorumProblem says that this server cannot use the catalog, and what helps.
func (s *Monitor) quorumProblem() catalog.Problem {
	p := catalog.Problem{
		Code: "catalog-no-quorum", Severity: catalog.SeverityCritical,
		Text: "no quorum: this server is running but cannot reach a majority of the controllers, so it serves no media",
		Fix:  `start the controllers that are down, or repair the network to them; if a majority is permanently lost: "atoll cluster recover"`,
	}
	known := s.membership.KnownControllers()
	if s.opts.ExternalEtcd {
		p.Text = "no quorum: this server is running but its etcd does not respond, so it serves no media"
		p.Fix = `bring a majority of etcd's members back; "etcdctl endpoint health --cluster" shows them`
		return p
	}
	if len(known) > 1 {
		p.Text += "; the controllers were last seen at " + strings.Join(withHosts(s.cat.State(), known), ", ")
	}
	if allAnswer(s.cat.State(), known, s.router.Reachable) {
		p.Fix = "all controllers answer, so their disks or processors may be saturated; check their load and their logs"
	}
	return p
}

// allAnswer reports whether there are addresses, and each belongs to a server that has answered its last probe.
func allAnswer(st *catalog.State, addresses []string, reachable func(catalog.Process) (answers, known bool)) bool {
	answering := map[string]bool{}
	for _, p := range st.Processes {
		answering[p.Wire], _ = reachable(p)
	}
	return len(addresses) > 0 && !slices.ContainsFunc(addresses, func(address string) bool { return !answering[address] })
}

// withHosts puts its host's name before each address of a server that the state knows.
func withHosts(st *catalog.State, addresses []string) (out []string) {
	hosts := map[string]string{}
	for _, n := range st.Nodes {
		if n.State != catalog.NodeRemoved {
			hosts[n.Addr] = n.Host
		}
	}
	for _, p := range st.Processes {
		hosts[p.Wire] = p.Host
	}
	for _, address := range addresses {
		if host := hosts[address]; host != "" {
			address = host + " (" + address + ")"
		}
		out = append(out, address)
	}
	return out
}

// awaitSession reports whether this server's session is valid, or becomes so in a moment.
func (s *Monitor) awaitSession(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	return s.pollSession(ctx, true)
}

// WithSession runs fn, and cancels it if the session lapses: it would wait in vain for the
// catalog. ok is false if fn did not get to its end for that reason.
func (s *Monitor) WithSession(ctx context.Context, fn func(context.Context) error) (ok bool, err error) {
	for s.awaitSession(ctx) {
		run, cancel := context.WithCancel(ctx)
		lapsed := make(chan bool)
		go func() {
			is := s.pollSession(run, false)
			cancel()
			lapsed <- is
		}()
		err = fn(run)
		cancel()
		if !<-lapsed || err == nil || ctx.Err() != nil {
			return true, err
		}
	}
	return false, nil
}

// pollSession waits until the session's validity equals valid. It returns false if ctx ends first.
func (s *Monitor) pollSession(ctx context.Context, valid bool) bool {
	for s.session().Valid() != valid {
		if retry.Sleep(ctx, 50*time.Millisecond) != nil {
			return false
		}
	}
	return true
}

// catalogProblems returns the problems that follow from etcd's size and alarms.
func catalogProblems(etcd kv.EtcdStatus, full catalog.Fullness) (out []catalog.Problem) {
	add := func(severity catalog.Severity, code, text, fix string) {
		out = append(out, catalog.Problem{Code: code, Severity: severity, Text: text, Fix: fix})
	}
	const remove = `remove media that are not needed, then run "atoll trash purge --all"`
	if slices.Contains(etcd.Alarms, kv.AlarmCorrupt) {
		add(catalog.SeverityCritical, "catalog-corrupt", "the controllers disagree about the catalog (etcd alarm CORRUPT), so it refuses writes",
			`"atoll controller replace OLD NEW" for the one that the log names, or "atoll cluster restore"`)
	}
	if slices.Contains(etcd.Alarms, kv.AlarmNoSpace) {
		add(catalog.SeverityCritical, "catalog-no-space", "the catalog is at its quota (etcd alarm NOSPACE), so media cannot be opened",
			"the servers compact it and clear the alarm within seconds; if an external etcd keeps it, raise its --quota-backend-bytes and give Atoll's user its root role")
	}
	if full.All {
		add(catalog.SeverityDegraded, "catalog-full", "the catalog is full: no media, directories or users can be created", remove)
	} else if n := len(full.Owners); n > 0 {
		add(catalog.SeverityNote, "catalog-share", fmt.Sprintf("users that have used up their share of the catalog and can create nothing: %d", n), remove)
	}
	return out
}

// checkControllers has the leader look for controllers that do not run, and each controller
// report that it is cut off.
func (s *Monitor) checkControllers(ctx context.Context) {
	var found []catalog.Problem
	if s.leads() && !s.opts.ExternalEtcd {
		ctx, cancel := context.WithTimeout(ctx, controllersEvery)
		defer cancel()
		r, err := s.membership.ListControllers(ctx, nil)
		if err != nil { // The last finding stands for controllers that have not returned.
			s.mu.Lock()
			found = stillDown(s.mu.controllers, s.cat.State())
			s.mu.Unlock()
		}
		st := s.cat.State()
		for _, c := range r.GetControllers() {
			if !c.Up && !c.Learner {
				found = append(found, catalog.Problem{
					Code: "controller-down", Severity: catalog.SeverityDegraded, Object: c.Id,
					Text: fmt.Sprintf("the controller on %s is down", cmp.Or(st.ServerHost(c.Id), c.Address)),
					Fix:  fmt.Sprintf(`start its server; if it is lost: "atoll controller replace %s NEW"`, st.ServerName(c.Id)),
				})
			}
		}
	}
	if via, since := s.membership.Fallback(); via != "" && time.Since(since) > 2*atoll.LeaseTTL {
		host := s.session().Process().Host
		found = append(found, catalog.Problem{
			Code: member.ProblemCutOff, Severity: catalog.SeverityDegraded, Object: host,
			Text: fmt.Sprintf("controller %s gets no answer from the catalog's leader, and uses the controller at %s", host, via),
			Fix:  "check the network between the controllers (the port of --listen plus 2), and the disk of its data directory",
		})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.controllers = found
}

// stillDown selects the reports of controllers that are down and have no session in st.
func stillDown(problems []catalog.Problem, st *catalog.State) []catalog.Problem {
	up := map[string]bool{}
	for _, p := range st.Processes {
		up[p.Member] = true
	}
	return slices.DeleteFunc(slices.Clone(problems), func(p catalog.Problem) bool { return p.Code != "controller-down" || up[p.Object] })
}

// publisher keeps this server's problems in its process's record. One goroutine uses it.
type publisher struct {
	s         *Monitor
	session   *catalog.Session // published was recorded under this session.
	published []catalog.Problem
	lapsed    time.Time // lapsed is when the session became invalid, or zero while it is valid.
}

func (p *publisher) step(ctx context.Context) {
	s := p.s
	etcd, err := s.membership.EtcdStatus(ctx)
	if err != nil {
		etcd = kv.EtcdStatus{} // If the failure matters, the session lapses too.
	}
	s.mu.Lock()
	s.mu.etcd = etcd
	s.mu.Unlock()
	sess := s.session()
	if !sess.Valid() {
		if p.lapsed.IsZero() {
			p.lapsed = time.Now()
		}
		return
	}
	if !p.lapsed.IsZero() { // The event can be recorded only after the quorum is back.
		s.note(ctx, catalog.Event{Kind: "health", Level: "warn", Text: fmt.Sprintf("resolved: server %s had no quorum for about %v", sess.Process().Host, time.Since(p.lapsed).Round(time.Second))})
		p.lapsed = time.Time{}
	}
	if sess != p.session {
		p.session, p.published = sess, nil
	}
	if now := s.ownProblems(); !slices.Equal(now, p.published) {
		ctx, cancel := context.WithTimeout(ctx, disks.ReportTimeout)
		defer cancel()
		if err := sess.SetProblems(ctx, now); err != nil {
			s.log.Debug("problems not published; retrying", "err", err)
			p.published = []catalog.Problem{{}} // The outcome is unknown, so the next step publishes again.
			return
		}
		p.published = now
	}
}

// PlainUser reports whether a call of the API, which always has a caller, comes from a user
// who is neither an administrator nor a viewer.
func PlainUser(ctx context.Context) bool {
	who := api.CallerOf(ctx)
	return who.Name != "" && !who.Root && !who.Viewer
}

// VisibleHealth returns h without what the caller may not know: only administrators learn the names of media.
func VisibleHealth(h controller.Summary, admin bool) controller.Summary {
	if admin {
		return h
	}
	problems := slices.DeleteFunc(slices.Clone(h.Problems), func(p catalog.Problem) bool { return p.Code == codeJobFailing })
	for i, p := range problems {
		if p.Private {
			problems[i] = catalog.Problem{Code: p.Code, Severity: p.Severity, Text: "a medium " + controller.Affliction(p.Code, 1), Fix: `"atoll status" shows its name to an administrator`}
		}
	}
	return controller.Summarize(problems)
}

// ProblemMessages converts problems for the API.
func ProblemMessages(list []catalog.Problem) (out []*atollv1.Problem) {
	for _, p := range list {
		out = append(out, &atollv1.Problem{Code: p.Code, Severity: string(p.Severity), Object: p.Object, Text: p.Text, Fix: p.Fix})
	}
	return out
}

// CauseMessages converts causes for the API.
func CauseMessages(causes []controller.Cause) (out []*atollv1.Problem) {
	for _, c := range causes {
		m := ProblemMessages([]catalog.Problem{c.Problem})[0]
		m.Consequences = ProblemMessages(c.Consequences)
		out = append(out, m)
	}
	return out
}

// Healthy returns nil when the server can serve.
func (s *Monitor) Healthy() error {
	s.mu.Lock()
	etcd := s.mu.etcd
	s.mu.Unlock()
	if list := append(s.sessionProblems(), catalogProblems(etcd, catalog.Fullness{})...); len(list) > 0 {
		return fmt.Errorf("%s: %w", list[0].Text, atoll.ErrUnavailable)
	}
	return nil
}

// Problems implements api.Monitor.
func (s *Monitor) Problems(ctx context.Context) (grade string, list []*atollv1.Problem) {
	h := VisibleHealth(s.Health(), api.CallerOf(ctx).Root || api.CallerOf(ctx).Viewer) // This call may have no authenticated caller.
	return string(h.Grade), ProblemMessages(h.Problems)
}
