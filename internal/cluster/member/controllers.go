package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A controller is a server that keeps a copy of the catalog and votes on its
// changes: a member of the embedded etcd. The others reach the catalog through
// tunnels to controllers. A running server takes and leaves that role without a
// break: everything in it speaks to the catalog through a kv.Switch.
//
// Each controller keeps the cluster's CA too, so that any of them admits
// servers and renews certificates.

// ControllerRole is the role of servers that run the control loops.
const ControllerRole = "controller"

// maxControllers is how many members the catalog may have: more only make its
// writes slower.
const maxControllers = 5

// etcdAccess is how this server reaches the catalog.
type etcdAccess struct {
	way      *kv.Switch // nil with an external etcd
	route    *kv.Switch // leads to way, or to fallback while there is one
	fallback atomic.Pointer[quorumMember]

	superseded atomic.Pointer[[]catalog.Problem]
	problems   atomic.Pointer[[]catalog.Problem] // watchController sets them.
	unverified *kv.History                       // unverified is the member's history at the server's start, or nil.

	changing chan struct{} // a lock, held to take or leave the controller role, or to maintain etcd
	monitor  etcdMonitor
	mu       struct {
		sync.Mutex                // held for memory work only
		etcd       *kv.EtcdServer // nil while this is no controller
		proxies    []*etcdProxy   // none while it is one
		dialed     *kv.Etcd       // through the proxies, or to an external etcd
		changed    chan struct{}  // closed when etcd comes or goes
	}
}

func newEtcdAccess() *etcdAccess {
	e := &etcdAccess{changing: make(chan struct{}, 1)}
	e.mu.changed = make(chan struct{})
	return e
}

// member returns the embedded etcd, nil while there is none.
func (e *etcdAccess) member() *kv.EtcdServer {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.etcd
}

// tunnels returns the sockets that lead to controllers.
func (e *etcdAccess) tunnels() []*etcdProxy {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.proxies
}

// store returns the etcd cluster as this server reaches it.
func (e *etcdAccess) store() *kv.Etcd {
	if q := e.fallback.Load(); q != nil {
		return q.store
	}
	return e.usualStore()
}

// withStore runs a call that can be repeated. The server closes a client when it changes to another, so a
// call that has failed meanwhile is repeated with the new one.
func (e *etcdAccess) withStore(ctx context.Context, call func(*kv.Etcd) error) error {
	for store := e.store(); ; {
		err := call(store)
		next := e.store()
		if err == nil || ctx.Err() != nil || next == store || next == nil {
			return err
		}
		store = next
	}
}

func (e *etcdAccess) listMembers(ctx context.Context) (members []kv.Member, err error) {
	err = e.withStore(ctx, func(store *kv.Etcd) error {
		members, err = store.Members(ctx)
		return err
	})
	return members, err
}

func (e *etcdAccess) removeMember(ctx context.Context, peer string) error {
	return e.withStore(ctx, func(store *kv.Etcd) error { return removeMember(ctx, store, peer) })
}

// usualStore is store without regard to a fallback.
func (e *etcdAccess) usualStore() *kv.Etcd {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.etcd != nil {
		return e.mu.etcd.KV()
	}
	return e.mu.dialed
}

// set notes another way and returns the one before.
func (e *etcdAccess) set(etcd *kv.EtcdServer, proxies []*etcdProxy, dialed *kv.Etcd) (*kv.EtcdServer, []*etcdProxy, *kv.Etcd) {
	e.mu.Lock()
	defer e.mu.Unlock()
	a, b, c := e.mu.etcd, e.mu.proxies, e.mu.dialed
	e.mu.etcd, e.mu.proxies, e.mu.dialed = etcd, proxies, dialed
	close(e.mu.changed)
	e.mu.changed = make(chan struct{})
	return a, b, c
}

// changed returns a channel that closes when the controller role is taken or left.
func (e *etcdAccess) changed() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.mu.changed
}

// close ends the way to the catalog.
func (e *etcdAccess) close() error {
	etcd, proxies, dialed := e.set(nil, nil, nil)
	err := closeTunnels(proxies, dialed)
	if etcd != nil {
		err = errors.Join(err, etcd.Close())
	}
	return err
}

// Controls reports whether this server runs the control loops: as a controller,
// or, with an external etcd, as one that was given the role.
func (s *Membership) Controls() bool {
	if len(s.cfg.Etcd) > 0 {
		return s.cfg.has(ControllerRole)
	}
	return s.etcdAccess.member() != nil
}

// Roles are what this server does now.
func (s *Membership) Roles() []string {
	roles := slices.DeleteFunc(slices.Clone(s.cfg.Roles), func(r string) bool { return r == ControllerRole })
	if s.Controls() {
		roles = append([]string{ControllerRole}, roles...)
	}
	return roles
}

// ReachCatalog makes this server's way to the catalog.
func (s *Membership) ReachCatalog(ctx context.Context) (kv.KV, error) {
	if s.cfg.Store != nil {
		s.etcdAccess.monitor.setStatus(kv.EtcdStatus{Quota: s.cfg.EtcdQuota, Leader: true}, nil)
		return s.cfg.Store, nil
	}
	if len(s.cfg.Etcd) > 0 {
		client, err := DialExternalEtcd(ctx, s.cfg, s.log)
		if err != nil {
			return nil, err
		}
		s.etcdAccess.set(nil, nil, client)
		s.monitorEtcd(ctx)
		return client, nil
	}
	client, err := s.ownWay(ctx)
	if err != nil {
		return nil, err
	}
	s.etcdAccess.way = kv.NewSwitch(client)
	s.etcdAccess.route = kv.NewSwitch(s.etcdAccess.way)
	s.monitorEtcd(ctx)
	return s.etcdAccess.route, nil
}

// ownWay starts the embedded etcd of a controller, or else the tunnels to those of
// others. A controller that was removed while it was away goes on as none.
func (s *Membership) ownWay(ctx context.Context) (kv.KV, error) {
	if !s.home.Controls(s.cfg) {
		if s.cfg.has(ControllerRole) && s.home.rec.Controller == nil {
			s.log.Warn(`this server joined without the controller role and ignores it in its settings; "atoll controller add" grants the role`)
		}
		return s.openTunnels(s.home.known(s.cfg))
	}
	etcd, err := s.startMember(ctx)
	if errors.Is(err, errReplaced) {
		return s.dismiss(ctx)
	}
	if err != nil {
		return nil, err
	}
	if s.home.rec.Served { // before anybody joins and learns the former address
		if err := etcd.Announce(ctx); err != nil {
			s.log.Debug("address of this controller not announced; retrying", "err", err)
		}
	}
	s.etcdAccess.set(etcd, nil, nil)
	return etcd.KV(), nil
}

// answers reports whether somebody listens at addr.
func answers(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	return c.Close() == nil
}

// dismiss has this server go on without the controller role that it lost while it was away.
func (s *Membership) dismiss(ctx context.Context) (kv.KV, error) {
	s.log.Warn(replacedMessage)
	s.keepOldCatalog(ctx)
	if err := s.home.leaveOffice(s.home.otherKnown(s.cfg)); err != nil {
		return nil, err
	}
	return s.openTunnels(s.home.rec.Members)
}

// openTunnels reaches the catalog through the controllers at these addresses.
func (s *Membership) openTunnels(members []string) (*kv.Etcd, error) {
	proxies, client, err := s.dialTunnels(members)
	if err != nil {
		return nil, err
	}
	s.etcdAccess.set(nil, proxies, client)
	return client, nil
}

func (s *Membership) dialTunnels(members []string) ([]*etcdProxy, *kv.Etcd, error) {
	if len(members) == 0 {
		return nil, nil, api.WithHint(fmt.Errorf("no controller of the cluster is known: %w", atoll.ErrUnavailable),
			"--join HOST:PORT names a server of the cluster")
	}
	var proxies []*etcdProxy
	var endpoints []string
	for i, member := range spread(members, max(tunnels, len(members))) {
		p, err := startEtcdProxy(s.home.socket(fmt.Sprintf("etcd-%d.sock", i)), member, s.home.Identity, s.log)
		if err != nil {
			return nil, nil, errors.Join(err, closeTunnels(proxies, nil))
		}
		proxies = append(proxies, p)
		endpoints = append(endpoints, "unix://"+p.path)
	}
	client, err := kv.DialEtcd(endpoints, nil, s.log)
	if err != nil {
		return nil, nil, errors.Join(err, closeTunnels(proxies, nil))
	}
	return proxies, client, nil
}

// TakeOffice implements MemberService: this server becomes a controller.
func (s *Membership) TakeOffice(ctx context.Context, r *atollv1.TakeOfficeRequest) (*atollv1.TakeOfficeResponse, error) {
	if err := membersOnly(ctx); err != nil {
		return nil, err
	}
	if err := s.beginChange(ctx); err != nil {
		return nil, err
	}
	defer s.endChange()
	if s.Controls() {
		return &atollv1.TakeOfficeResponse{}, nil
	}
	ca, err := pki.ParseCA(r.Ca, r.CaKey)
	if err == nil && ca.Hash() != s.home.Identity.Member().CAHash() {
		err = fmt.Errorf("it belongs to another cluster: %w", atoll.ErrIdentity)
	}
	if err != nil {
		return nil, fmt.Errorf("install the cluster's CA: %w", err)
	}
	if err := s.becomeController(ctx, ca); err != nil {
		return nil, fmt.Errorf("become a controller: %w", err)
	}
	return &atollv1.TakeOfficeResponse{}, nil
}

func (s *Membership) becomeController(ctx context.Context, ca *pki.CA) error {
	peer := s.peerAddr()
	store := s.etcdAccess.store()
	if err := s.home.NoteGeneration(ctx, store); err != nil {
		return err
	}
	members, err := store.Members(ctx)
	if err != nil {
		return err
	}
	initial, err := store.AddMember(ctx, s.home.rec.Member, peer)
	if err != nil {
		return explainRefusal(s.cat.State(), members, err)
	}
	err = s.home.takeOffice(ca, formatInitial(initial))
	var etcd *kv.EtcdServer
	if err == nil {
		etcd, err = s.startEtcd(ctx)
	}
	if err == nil {
		err = s.awaitVote(ctx, peer)
	}
	if err != nil {
		undo, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
		defer cancel()
		err = errors.Join(err, s.etcdAccess.removeMember(undo, peer))
		if etcd != nil {
			err = errors.Join(err, etcd.Close())
		}
		return errors.Join(err, s.home.leaveOffice(s.home.rec.Members))
	}
	s.etcdAccess.way.Use(etcd.KV())
	_, proxies, dialed := s.etcdAccess.set(etcd, nil, nil)
	s.members.SetEtcd(s.home.socket("etcd.sock"))
	err = errors.Join(s.publishRoles(ctx), closeTunnels(proxies, dialed))
	s.log.Info("this server is now a controller", "member", s.home.rec.Member, "peer", peer)
	return err
}

// awaitVote waits until the others have made a full member of the one at peer,
// which they do when it has caught up: it answers nobody before.
func (s *Membership) awaitVote(ctx context.Context, peer string) error {
	for {
		members, err := s.etcdAccess.listMembers(ctx)
		if err == nil && slices.ContainsFunc(members, func(m kv.Member) bool { return !m.Learner && slices.Contains(m.Peers, peer) }) {
			return nil
		}
		if err := retry.Sleep(ctx, 200*time.Millisecond); err != nil {
			return fmt.Errorf("wait until it has caught up with the others: %w: %w", err, atoll.ErrTimeout)
		}
	}
}

// LeaveOffice implements MemberService: this server is no controller any more.
func (s *Membership) LeaveOffice(ctx context.Context, _ *atollv1.LeaveOfficeRequest) (*atollv1.LeaveOfficeResponse, error) {
	if err := membersOnly(ctx); err != nil {
		return nil, err
	}
	if err := s.beginChange(ctx); err != nil {
		return nil, err
	}
	defer s.endChange()
	if s.etcdAccess.member() == nil {
		return &atollv1.LeaveOfficeResponse{}, nil
	}
	if err := s.leaveControllers(ctx); err != nil {
		return nil, fmt.Errorf("give up the controller role: %w", err)
	}
	return &atollv1.LeaveOfficeResponse{}, nil
}

// restartEtcd starts the embedded etcd again if it trusts others than this server does:
// it reads at its start whom it takes for its peers. Controllers do so one after the
// other, and reach the catalog through each other meanwhile; one that is alone has its
// calls wait for a moment.
func (s *Membership) restartEtcd(ctx context.Context) error {
	stale := func() (*kv.EtcdServer, bool) {
		etcd := s.etcdAccess.member()
		trusted, err := os.ReadFile(s.home.Path(KeysDir, etcdTrust))
		return etcd, etcd != nil && (err != nil || string(withoutBackdated(trusted)) != string(s.home.Identity.Member().Trusted()))
	}
	if _, is := stale(); !is {
		return nil
	}
	if err := s.beginChange(ctx); err != nil {
		return err
	}
	defer s.endChange()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	election, err := s.cat.Campaign(ctx, s.session(), "etcd-restart")
	if err != nil {
		return err
	}
	defer func() {
		if err := election.Resign(context.WithoutCancel(ctx)); err != nil {
			s.log.Warn("no further controller can be added until this server stops", "err", err)
		}
	}()
	old, is := stale()
	if !is {
		return nil
	}
	var proxies []*etcdProxy
	var around *kv.Etcd
	if others := s.OtherControllers(); len(others) > 0 {
		if proxies, around, err = s.dialTunnels(others); err == nil {
			_, _, err = around.Range(ctx, "/", "", 1)
		}
		if err != nil {
			return errors.Join(err, closeTunnels(proxies, around))
		}
		s.etcdAccess.way.Use(around)
	} else {
		s.etcdAccess.way.Hold()
	}
	s.members.SetEtcd("")
	old.Retire()
	err = old.Close()
	etcd, serr := s.startEtcd(ctx)
	if err = errors.Join(err, serr); etcd == nil {
		s.etcdAccess.way.Use(old.KV()) // it is closed, and says so
		s.fail(fmt.Errorf("restart etcd: %w", err))
		return errors.Join(err, closeTunnels(proxies, around))
	}
	s.etcdAccess.set(etcd, nil, nil)
	s.etcdAccess.way.Use(etcd.KV())
	s.members.SetEtcd(s.home.socket("etcd.sock"))
	s.log.Info("etcd restarted with updated CAs")
	return errors.Join(err, closeTunnels(proxies, around))
}

func closeTunnels(proxies []*etcdProxy, client *kv.Etcd) (err error) {
	if client != nil {
		err = client.Close()
	}
	for _, p := range proxies {
		err = errors.Join(err, p.close())
	}
	return err
}

func (s *Membership) leaveControllers(ctx context.Context) error {
	others := s.OtherControllers()
	if len(others) == 0 {
		return api.WithHint(fmt.Errorf("no other controller is up: %w", atoll.ErrConflict), `add one first: "atoll controller add"`)
	}
	proxies, client, err := s.dialTunnels(others)
	if err == nil {
		_, _, err = client.Range(ctx, "/", "", 1)
	}
	if err != nil {
		return errors.Join(err, closeTunnels(proxies, client))
	}
	etcd := s.etcdAccess.member()
	etcd.Retire()
	s.etcdAccess.way.Use(client)
	if err := client.RemoveMember(ctx, etcd.ID()); err != nil {
		s.etcdAccess.way.Use(etcd.KV())
		return errors.Join(err, closeTunnels(proxies, client))
	}
	s.members.SetEtcd("")
	s.etcdAccess.set(nil, proxies, client)
	err = errors.Join(s.publishRoles(ctx), etcd.Close(), s.home.leaveOffice(others))
	s.log.Info("this server is no longer a controller", "member", s.home.rec.Member)
	return err
}

// OtherControllers lists where the other controllers that are up answer members.
func (s *Membership) OtherControllers() (out []string) {
	for _, p := range s.cat.State().Processes {
		if p.ID != s.session().ID() && slices.Contains(p.Roles, ControllerRole) && p.Wire != "" {
			out = append(out, p.Wire)
		}
	}
	slices.Sort(out)
	return out
}

func (s *Membership) beginChange(ctx context.Context) error {
	if s.etcdAccess.way == nil || s.opts.Demo {
		return fmt.Errorf("this cluster uses an external etcd or is a demo, so its controllers cannot be changed: %w", atoll.ErrUnsupported)
	}
	select {
	case s.etcdAccess.changing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("another change of this server's controller role is in progress: %w", atoll.ErrBusy)
	}
}

func (s *Membership) endChange() { <-s.etcdAccess.changing }

// awaitStable waits until no change of this server's controller role is under way.
func (e *etcdAccess) awaitStable(ctx context.Context) error {
	select {
	case e.changing <- struct{}{}:
		<-e.changing
		return nil
	case <-ctx.Done():
		return fmt.Errorf("a change of this server's controller role is in progress: %w", atoll.ErrBusy)
	}
}

// membersOnly refuses callers that are no server of the cluster.
func membersOnly(ctx context.Context) error {
	if api.CallerOf(ctx).Member == "" {
		return fmt.Errorf("only servers of the cluster may call this: %w", atoll.ErrDenied)
	}
	return nil
}

func removeMember(ctx context.Context, store *kv.Etcd, peer string) error {
	members, err := store.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		if slices.Contains(m.Peers, peer) {
			return store.RemoveMember(ctx, m.ID)
		}
	}
	return nil
}

// formatInitial is the inverse of parseInitial.
func formatInitial(initial map[string]string) string {
	parts := make([]string, 0, len(initial))
	for name, addr := range initial {
		parts = append(parts, name+"="+addr)
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

// ListControllers implements MemberService.
func (s *Membership) ListControllers(ctx context.Context, _ *atollv1.ListControllersRequest) (*atollv1.ListControllersResponse, error) {
	if len(s.cfg.Etcd) > 0 {
		return nil, api.WithHint(fmt.Errorf("the catalog is in an external etcd: %w", atoll.ErrUnsupported), "list its members with: etcdctl member list")
	}
	members, err := s.etcdAccess.listMembers(ctx)
	if err != nil {
		return nil, err
	}
	st := s.cat.State()
	out := &atollv1.ListControllersResponse{}
	for _, m := range members {
		c := &atollv1.Controller{Id: m.Name, Learner: m.Learner}
		if len(m.Peers) > 0 {
			c.Address = m.Peers[0]
		}
		for _, p := range st.Processes {
			if m.Name != "" && p.Member == m.Name {
				c.Host, c.Api, c.Up, c.Leader = p.Host, p.APIForClients(), true, st.Leaders[ControllerRole] == p.ID
			}
		}
		out.Controllers = append(out.Controllers, c)
	}
	slices.SortFunc(out.Controllers, func(x, y *atollv1.Controller) int {
		return cmp.Or(cmp.Compare(x.Host, y.Host), cmp.Compare(x.Address, y.Address))
	})
	return out, nil
}

// AddController implements MemberService.
func (s *Membership) AddController(ctx context.Context, r *atollv1.AddControllerRequest) (*atollv1.ListControllersResponse, error) {
	ca := s.home.Authority()
	if ca == nil {
		return viaController(ctx, s, r, func(c *api.Client) Method[atollv1.AddControllerRequest, atollv1.ListControllersResponse] {
			return c.Members.AddController
		})
	}
	if err := s.etcdAccess.awaitStable(ctx); err != nil {
		return nil, err
	}
	now, err := s.ListControllers(ctx, nil)
	if err != nil {
		return nil, err
	}
	target, err := s.server(r.Server)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(now.Controllers, func(c *atollv1.Controller) bool { return c.Id == target.Member }) {
		return nil, fmt.Errorf("server %s is a controller already: %w", r.Server, atoll.ErrExist)
	}
	var old *atollv1.Controller
	if r.Replaces != "" {
		if old, err = s.departing(ctx, now.Controllers, r.Replaces); err != nil {
			return nil, err
		}
	} else if len(now.Controllers) >= maxControllers {
		return nil, api.WithHint(fmt.Errorf("there are already %d controllers; more would only slow down the catalog: %w", len(now.Controllers), atoll.ErrInvalid),
			`"atoll controller replace" replaces one with another server`)
	}
	// While a member is dead, etcd takes no new one: so that goes first.
	if old != nil && !old.Up {
		if _, err := s.RemoveController(ctx, &atollv1.RemoveControllerRequest{Server: old.Id}); err != nil {
			return nil, err
		}
	}
	key, err := ca.KeyPEM()
	if err == nil {
		err = s.ask(target, func(c *api.Client) error {
			_, err := c.Members.TakeOffice(api.Forwarding(ctx), &atollv1.TakeOfficeRequest{Ca: ca.CertPEM(), CaKey: key})
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("server %s: %w", target.Host, err)
	}
	s.note(ctx, catalog.Event{Kind: "controller", Text: "server is now a controller", Object: target.Host})
	if s.cat.State().Certificates["server/"+target.Member].Retiring {
		if err := s.cat.SetRetiring(ctx, target.Member, false, 0); err != nil {
			return nil, err
		}
	}
	if old != nil && old.Up {
		return s.RemoveController(ctx, &atollv1.RemoveControllerRequest{Server: old.Id})
	}
	return s.ListControllers(ctx, nil)
}

// RemoveController implements MemberService.
func (s *Membership) RemoveController(ctx context.Context, r *atollv1.RemoveControllerRequest) (*atollv1.ListControllersResponse, error) {
	if err := s.etcdAccess.awaitStable(ctx); err != nil {
		return nil, err
	}
	now, err := s.ListControllers(ctx, nil)
	if err != nil {
		return nil, err
	}
	old, err := s.departing(ctx, now.Controllers, r.Server)
	if err != nil {
		return nil, err
	}
	if len(now.Controllers) == 1 {
		return nil, api.WithHint(fmt.Errorf("controller %s is the only one: %w", r.Server, atoll.ErrConflict), `"atoll controller replace" replaces it with another server`)
	}
	if old.Up {
		target, err := s.server(old.Id)
		if err == nil {
			err = s.ask(target, func(c *api.Client) error {
				_, err := c.Members.LeaveOffice(api.Forwarding(ctx), &atollv1.LeaveOfficeRequest{})
				return err
			})
		}
		if err != nil {
			return nil, fmt.Errorf("server %s: %w", old.Host, err)
		}
	} else if err := s.etcdAccess.removeMember(ctx, old.Address); err != nil {
		return nil, err
	}
	s.note(ctx, catalog.Event{Kind: "controller", Text: "server is no longer a controller", Object: cmp.Or(old.Host, old.Address)})
	if err := s.retireWithRole(ctx, old); err != nil {
		return nil, fmt.Errorf("server %s is no longer a controller, but: %w", r.Server, err)
	}
	return s.ListControllers(ctx, nil)
}

// server finds a running server by its member id, host name or API address.
func (s *Membership) server(name string) (catalog.Process, error) {
	var found []catalog.Process
	for _, p := range s.cat.State().Processes {
		if name != "" && slices.Contains([]string{p.Member, p.API, p.ClientAPI, p.Host}, name) {
			found = append(found, p)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return catalog.Process{}, api.WithHint(fmt.Errorf("server %q: %w", name, atoll.ErrNotExist), `"atoll status" lists the running servers; name one by its host or API address`)
	}
	return catalog.Process{}, api.WithHint(fmt.Errorf("%d servers are named %q: %w", len(found), name, atoll.ErrInvalid), "name it by its API address")
}

// departing finds a controller that is to lose its role. One that has just died counts as up until its
// lease ends, so departing waits that long for one that accepts no connection.
func (s *Membership) departing(ctx context.Context, list []*atollv1.Controller, name string) (*atollv1.Controller, error) {
	for end := time.Now().Add(3 * atoll.LeaseTTL); ; {
		old, err := findController(s.cat.State(), list, name)
		if err != nil || !old.Up || old.Id == s.home.ID() || time.Now().After(end) || answers(ctx, old.Address) {
			return old, err
		}
		if err := retry.Sleep(ctx, 200*time.Millisecond); err != nil {
			return nil, err
		}
		now, err := s.ListControllers(ctx, nil)
		if err != nil {
			return nil, err
		}
		list, name = now.Controllers, old.Address
	}
}

// findController finds a controller, up or not.
func findController(st *catalog.State, list []*atollv1.Controller, name string) (*atollv1.Controller, error) {
	var found []*atollv1.Controller
	for _, c := range list {
		if name != "" && slices.Contains([]string{c.Id, c.Api, cmp.Or(c.Host, st.ServerHost(c.Id)), c.Address}, name) {
			found = append(found, c)
		}
	}
	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return nil, api.WithHint(fmt.Errorf("controller %q: %w", name, atoll.ErrNotExist), `"atoll controller ls" lists them`)
	}
	return nil, api.WithHint(fmt.Errorf("%d controllers are named %q: %w", len(found), name, atoll.ErrInvalid), "name it by its id or address")
}

// ask has a server do something; this one asks itself over its own API, so that
// there is one way.
func (s *Membership) ask(p catalog.Process, do func(*api.Client) error) error {
	if p.Member == s.home.ID() {
		p.API = s.cfg.Listen // Behind NAT, a server may not reach its own advertised address.
	}
	c, err := s.peerClients.Client(p.API)
	if err != nil {
		return err
	}
	return do(c)
}

// viaController passes a call on to a controller, for what needs the CA.
func viaController[Q, R any](ctx context.Context, s *Membership, q *Q, of func(*api.Client) Method[Q, R]) (*R, error) {
	if api.Forwarded(ctx) {
		return nil, fmt.Errorf("this server does not hold the CA's key: %w", atoll.ErrUnsupported)
	}
	err := api.WithHint(fmt.Errorf("no controller responds: %w", atoll.ErrUnavailable), `"atoll controller ls" lists them`)
	for _, p := range s.cat.State().Processes {
		if !slices.Contains(p.Roles, ControllerRole) || p.API == "" || p.ID == s.session().ID() {
			continue
		}
		c, cerr := s.peerClients.Client(p.API)
		if cerr != nil {
			return nil, cerr
		}
		resp, ferr := of(c)(api.Forwarding(ctx), q)
		if err = ferr; err == nil {
			return resp, nil
		}
		if !Unreached(err) {
			return nil, err
		}
	}
	return nil, err
}
