package mimei

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// mimeiBackend is the cluster as the gateway of MiMei sees it. Its calls are those
// of the API, so they reach the server that owns a medium.
type mimeiBackend struct{ *frontend.Env }

var _ mimei.Backend = mimeiBackend{}

// control returns the control API for whom the gateway acts in ctx.
func (m mimeiBackend) control(ctx context.Context) *frontend.Control {
	return m.Control.As(mimei.PrincipalOf(ctx))
}

// NewBackend returns the cluster as the gateway sees it.
func NewBackend(env *frontend.Env) mimei.Backend { return mimeiBackend{env} }

// ALPN names the MiMei gateway among servers. The one with the sessions uses it to visit a
// medium at its primary.
const ALPN = "atoll-mimei/1"

// deadClientsALPN names the reports of dead MiMei clients among servers.
const deadClientsALPN = "atoll-mimei-dead/1"

// Config are the settings of the MiMei gateway.
type Config struct {
	Origins []string // of web pages that may call
}

// Frontend serves MiMei's calls on the addresses of the control API.
type Frontend struct {
	cfg     Config
	service *mimei.Service // set by Start
}

var _ frontend.Frontend = (*Frontend)(nil)

// New returns a gateway that serves nothing yet.
func New(cfg Config) *Frontend { return &Frontend{cfg: cfg} }

// Start starts the service and adds its doors. Without the role of a gateway it
// has none, and does what other servers need of the media that are open here.
func (f *Frontend) Start(_ context.Context, env *frontend.Env) error {
	o := mimei.Options{Backend: NewBackend(env), Memory: env.Memory.Share(budget.MiMei), AnonymousMemory: env.Memory.Share(budget.MiMeiAnonymous), Log: env.Log}
	o.ListingMemory = env.Memory.Share(budget.MiMeiListings)
	if env.Memory != nil {
		o.MaxOpen = 16 * env.Memory.MaxConnections() // Sixteen sessions and handles take far less memory than a connection.
	}
	o.Clock, o.Hold, o.Events = env.Catalog.Clock(), env.Auth.Hold, events{env.Events}
	locator := &locator{env: env}
	o.OtherHome = locator.sessionsAreRemote
	if env.Gateway {
		o.AnyLocked = env.Media.AnyImportLocked
	}
	service := mimei.Open(o)
	f.service = service
	env.Listen.HandlePeers(ALPN, func(_ context.Context, c net.Conn) { service.ServeMember(c) })
	listen.WatchDeadClients(env.Listen, deadClientsALPN, env.Router.Servers, service.ReleaseDead)
	if !env.Gateway {
		return nil
	}
	for _, path := range mimei.Paths() {
		door := mimeiDoor{locator: locator, service: service, tcp: service.Handler(false), unix: service.Handler(true)}
		own := door
		own.local = true
		env.Route(api.Mount{Path: path, TCP: &door, Unix: &own, Pages: true, Origins: f.cfg.Origins, Shown: mimei.Shown(path)})
	}
	return nil
}

// Close implements frontend.Frontend.
func (f *Frontend) Close() error { return f.service.Close() }

// Login implements mimei.Backend.
func (m mimeiBackend) Login(ctx context.Context, name, password string) (mimei.User, error) {
	u, missing := m.User(ctx, name) // first, so that its mark is no newer than the password
	if _, err := m.Auth.Login(ctx, name, password); err != nil {
		return mimei.User{}, err
	}
	if dir, err := m.Auth.Directory(ctx, name); err != nil || dir != "" { // MiMei's media lie outside it
		return mimei.User{}, cmp.Or(err, fmt.Errorf("user %q is limited to a directory: %w", name, atoll.ErrDenied))
	}
	return u, missing
}

// User implements mimei.Backend.
func (m mimeiBackend) User(ctx context.Context, name string) (mimei.User, error) {
	u, err := m.Catalog.User(ctx, name)
	if err != nil {
		return mimei.User{}, err
	}
	who, err := auth.Admit(name, &u)
	if err != nil || who.Viewer { // This also ends the user's passports.
		return mimei.User{}, fmt.Errorf("user %q has no access to MiMei: %w", name, atoll.ErrNotExist)
	}
	return mimei.User{Name: u.Name, Admin: who.Admin, Mark: fmt.Sprint(u.Created.UnixNano(), " ", u.Hash), Grants: u.Grants, Right: auth.LoginRight(u)}, nil
}

// Account implements mimei.Backend.
func (m mimeiBackend) Account(ctx context.Context, name string) (string, error) {
	u, err := m.Catalog.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	return cmp.Or(u.Account(), u.Salt), err
}

// Register implements mimei.Backend.
func (m mimeiBackend) Register(ctx context.Context, name, password string) error {
	_, err := m.control(ctx).CreateUser(ctx, &atollv1.CreateUserRequest{Name: name, Password: password})
	return err
}

func mimeiProps(m mimei.Medium) map[string]string {
	if m.Kind == mimei.KindDB && m.Split {
		return map[string]string{settings.KeyspaceProperty: string(settings.Split)}
	}
	return nil
}

// Create implements mimei.Backend.
func (m mimeiBackend) Create(ctx context.Context, x mimei.Medium) error {
	_, err := m.control(ctx).CreateVolume(ctx, &atollv1.CreateVolumeRequest{
		Name: x.Name, Kind: string(x.Kind), Owner: x.Owner, Description: x.Description, Properties: mimeiProps(x),
	})
	return err
}

// Find implements mimei.Backend.
func (m mimeiBackend) Find(ctx context.Context, name string) (mimei.Medium, error) {
	rec, err := m.Catalog.MediumByName(ctx, name)
	if err == nil && rec.Kind == catalog.KindVolume {
		err = fmt.Errorf("%q is a volume: %w", name, atoll.ErrNotExist)
	}
	return mimei.Medium{ID: rec.ID.String(), Name: rec.Name, Owner: rec.Owner, Kind: mimei.Kind(rec.Kind), Split: settings.Of(rec).Keyspace == settings.Split}, err
}

// Remove implements mimei.Backend.
func (m mimeiBackend) Remove(ctx context.Context, name string) error {
	_, err := m.control(ctx).MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name})
	return err
}

// NameOf implements mimei.Backend.
func (m mimeiBackend) NameOf(ctx context.Context, id string) (string, error) {
	parsed, err := atoll.ParseMediumID(id)
	if err != nil {
		return "", fmt.Errorf("medium %q: %w", id, atoll.ErrNotExist)
	}
	rec, err := m.Catalog.Medium(ctx, parsed)
	switch {
	case err != nil || rec.State == catalog.MediumTrashed:
		return "", err
	case rec.State != catalog.MediumLive:
		return "", fmt.Errorf("medium %s is deleted: %w", id, atoll.ErrNotExist)
	}
	return rec.Name, nil
}

// Visit implements mimei.Backend.
func (m mimeiBackend) Visit(ctx context.Context, kind mimei.Kind, name string, number uint64) (*mimei.Visit, error) {
	stay, err := m.stay(ctx, catalog.MediumKind(kind), name, number)
	if err != nil {
		return nil, err
	}
	v := &mimei.Visit{Ended: stay.Ended, Leave: stay.Leave}
	switch t := stay.Engine.(type) {
	case *db.DB:
		v.DB = t
	case *fs.FS:
		clients := []*fs.Client{t.Attach(fs.ClientOptions{})}
		v.Files = clients[0]
		v.Watch = func(notify func(fs.Change)) { clients = append(clients, t.Attach(fs.ClientOptions{Notify: notify})) }
		v.Leave = func() {
			for _, c := range clients {
				c.Close()
			}
			stay.Leave()
		}
	}
	return v, nil
}

// stay opens a medium here, unless another server has it open. Versions are read from
// any server.
func (m mimeiBackend) stay(ctx context.Context, kind catalog.MediumKind, name string, number uint64) (*route.Local, error) {
	if number != 0 {
		name = numbered(name, number)
	}
	local, remote, err := m.Router.Open(ctx, route.Request{
		Credential: auth.Known(mimei.PrincipalOf(ctx)), Action: route.ActionFor(name), Kind: kind, Name: name, IgnoreImportLock: true,
	})
	if remote != nil {
		return nil, &mimei.Elsewhere{Connect: remote.Dialer(ALPN)}
	}
	return local, err
}

func numbered(name string, number uint64) string { return fmt.Sprintf("%s@%d", name, number) }

// State implements mimei.Backend.
func (m mimeiBackend) State(ctx context.Context, name string) (mimei.State, error) {
	r, err := m.control(ctx).ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
	if err != nil {
		return mimei.State{}, err
	}
	st := mimei.State{Release: r.Release, Parent: r.CurParent}
	for _, v := range r.Versions {
		st.Versions = append(st.Versions, mimei.Version{
			Number: v.Number, Time: v.Time.AsTime(), Memo: v.Memo, Used: v.UsedBytes, Unique: v.UniqueBytes, Props: v.Properties,
		})
	}
	return st, nil
}

// Backup implements mimei.Backend.
func (m mimeiBackend) Backup(ctx context.Context, name, memo string, props map[string]string) (uint64, error) {
	r, err := m.control(ctx).CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}, Memo: memo, Properties: props})
	if err != nil {
		return 0, err
	}
	return r.Versions[0].Number, nil
}

// Release implements mimei.Backend.
func (m mimeiBackend) Release(ctx context.Context, name string, number uint64) error {
	_, err := m.control(ctx).ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: numbered(name, number)})
	return err
}

// Restore implements mimei.Backend.
func (m mimeiBackend) Restore(ctx context.Context, name string, number uint64) error {
	_, err := m.control(ctx).RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: numbered(name, number)})
	return err
}

// DeleteVersion implements mimei.Backend.
func (m mimeiBackend) DeleteVersion(ctx context.Context, name string, number uint64) error {
	_, err := m.control(ctx).DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: numbered(name, number)})
	return err
}

// Clone implements mimei.Backend.
func (m mimeiBackend) Clone(ctx context.Context, name string, number uint64, to mimei.Medium) error {
	_, err := m.control(ctx).CloneVersion(ctx, &atollv1.CloneVersionRequest{
		Source: numbered(name, number), Name: to.Name, Owner: to.Owner, Properties: mimeiProps(to),
	})
	return err
}

// Cluster implements mimei.Backend.
func (m mimeiBackend) Cluster(context.Context) (mimei.Cluster, error) {
	st := m.Catalog.State()
	out := mimei.Cluster{ID: st.Cluster.ID.String(), Server: m.Session().ID().String(), Version: m.Version, CA: m.Identity.Member().CAHash(), Servers: []string{}}
	for _, p := range st.Processes {
		if p.API != "" {
			out.Servers = append(out.Servers, p.APIForClients())
		}
	}
	return out, nil
}

// Lock implements mimei.Backend.
func (m mimeiBackend) Lock(ctx context.Context, kind mimei.Kind, name string, on bool) error {
	s, err := m.stay(ctx, catalog.MediumKind(kind), name, 0)
	if err != nil {
		return err
	}
	defer s.Leave()
	return ingest.LockForImport(ctx, &s.EngineHandle, on)
}
