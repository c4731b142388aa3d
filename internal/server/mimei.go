package server

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// mimeiBackend is the cluster as the gateway of MiMei sees it. Its calls are those
// of the API, so they reach the server that owns a medium.
type mimeiBackend struct{ b *backend }

var _ mimei.Backend = mimeiBackend{}

// serveMiMei starts the service and returns its doors. Without the role of a gateway it
// has none, and does what other servers need of the media that are open here.
func (s *Server) serveMiMei(b *backend) []api.Mount {
	service := mimei.Open(mimei.Options{Backend: mimeiBackend{b}, Log: s.log})
	s.onStop(service.Close)
	s.wg.Go(func() { s.hostMiMei(service) })
	s.onStop(s.members.mimei.Close)
	if !s.cfg.has("gateway") {
		return nil
	}
	var out []api.Mount
	for _, path := range mimei.Paths() {
		door := mimeiDoor{b: b, service: service, tcp: service.Handler(false), unix: service.Handler(true)}
		own := door
		own.local = true
		out = append(out, api.Mount{Path: path, TCP: &door, Unix: &own, Pages: true, Origins: s.cfg.Origins, Shown: mimei.Shown(path)})
	}
	return out
}

// hostMiMei serves the visits of other servers until the listener is closed.
func (s *Server) hostMiMei(service *mimei.Service) {
	for {
		c, err := s.members.mimei.Accept()
		if err != nil {
			return
		}
		s.wg.Go(func() { service.ServeMember(c) })
	}
}

// Login implements mimei.Backend.
func (m mimeiBackend) Login(ctx context.Context, name, password string) (mimei.User, error) {
	u, missing := m.User(ctx, name) // first, so that its mark is no newer than the password
	if _, err := m.b.Login(ctx, name, password); err != nil {
		return mimei.User{}, err
	}
	return u, missing
}

// User implements mimei.Backend.
func (m mimeiBackend) User(ctx context.Context, name string) (mimei.User, error) {
	u, err := m.b.s.cat.User(ctx, name)
	return mimeiUser(u), err
}

// Users implements mimei.Backend.
func (m mimeiBackend) Users(ctx context.Context) (map[string]mimei.User, error) {
	all, err := m.b.s.cat.Users(ctx)
	out := make(map[string]mimei.User, len(all))
	for _, u := range all {
		out[u.Name] = mimeiUser(u)
	}
	return out, err
}

func mimeiUser(u catalog.User) mimei.User {
	return mimei.User{Name: u.Name, Admin: u.Admin || u.Name == catalog.Root, Mark: fmt.Sprint(u.Created.UnixNano(), " ", u.Hash)}
}

// Register implements mimei.Backend.
func (m mimeiBackend) Register(ctx context.Context, name, password string) error {
	_, err := m.b.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name, Password: password})
	return err
}

func mimeiProps(m mimei.Medium) map[string]string {
	if m.Kind == mimei.KindDB && m.Split {
		return map[string]string{propKeyspace: "split"}
	}
	return nil
}

// Create implements mimei.Backend.
func (m mimeiBackend) Create(ctx context.Context, x mimei.Medium) error {
	_, err := m.b.CreateVolume(ctx, &atollv1.CreateVolumeRequest{
		Name: x.Name, Kind: string(x.Kind), Owner: x.Owner, Description: x.Description, Properties: mimeiProps(x),
	})
	return err
}

// Find implements mimei.Backend.
func (m mimeiBackend) Find(ctx context.Context, name string) (mimei.Medium, error) {
	rec, err := m.b.s.cat.MediumByName(ctx, name)
	if err == nil && rec.Kind == catalog.KindVolume {
		err = fmt.Errorf("%q is a volume: %w", name, atoll.ErrNotExist)
	}
	return mimei.Medium{ID: rec.ID.String(), Name: rec.Name, Owner: rec.Owner, Kind: mimei.Kind(rec.Kind), Split: rec.Props[propKeyspace] == "split"}, err
}

// Remove implements mimei.Backend.
func (m mimeiBackend) Remove(ctx context.Context, name string) error {
	_, err := m.b.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name})
	return err
}

// NameOf implements mimei.Backend.
func (m mimeiBackend) NameOf(ctx context.Context, id string) (string, error) {
	parsed, err := atoll.ParseMediumID(id)
	if err != nil {
		return "", fmt.Errorf("medium %q: %w", id, atoll.ErrNotExist)
	}
	rec, err := m.b.s.cat.Medium(ctx, parsed)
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
	v := &mimei.Visit{Ended: stay.ended, Leave: stay.leave}
	switch t := stay.tenant.(type) {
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
			stay.leave()
		}
	}
	return v, nil
}

// stay opens a medium here, unless another server has it open. Versions are read from
// any server.
func (m mimeiBackend) stay(ctx context.Context, kind catalog.MediumKind, name string, number uint64) (st *stay, err error) {
	s := m.b.s
	if number != 0 {
		return s.volumes.visit(ctx, kind, numbered(name, number))
	}
	rec, err := s.volumes.findAny(ctx, name)
	if err != nil {
		return nil, err
	}
	owner, err := s.openOrFind(ctx, rec.ID, func(ctx context.Context) (err error) {
		st, err = s.volumes.visit(ctx, kind, name)
		return err
	})
	if owner == nil {
		return st, err
	}
	return nil, &mimei.Elsewhere{Connect: s.toOwner(owner, protoMiMei)}
}

func numbered(name string, number uint64) string { return fmt.Sprintf("%s@%d", name, number) }

// State implements mimei.Backend.
func (m mimeiBackend) State(ctx context.Context, name string) (mimei.State, error) {
	r, err := m.b.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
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
	r, err := m.b.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}, Memo: memo, Properties: props})
	if err != nil {
		return 0, err
	}
	return r.Versions[0].Number, nil
}

// Release implements mimei.Backend.
func (m mimeiBackend) Release(ctx context.Context, name string, number uint64) error {
	_, err := m.b.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: numbered(name, number)})
	return err
}

// Restore implements mimei.Backend.
func (m mimeiBackend) Restore(ctx context.Context, name string, number uint64) error {
	_, err := m.b.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: numbered(name, number)})
	return err
}

// DeleteVersion implements mimei.Backend.
func (m mimeiBackend) DeleteVersion(ctx context.Context, name string, number uint64) error {
	_, err := m.b.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: numbered(name, number)})
	return err
}

// Clone implements mimei.Backend.
func (m mimeiBackend) Clone(ctx context.Context, name string, number uint64, to mimei.Medium) error {
	_, err := m.b.CloneVersion(ctx, &atollv1.CloneVersionRequest{
		Source: numbered(name, number), Name: to.Name, Owner: to.Owner, Properties: mimeiProps(to),
	})
	return err
}

// Cluster implements mimei.Backend.
func (m mimeiBackend) Cluster(context.Context) (mimei.Cluster, error) {
	st := m.b.s.cat.State()
	out := mimei.Cluster{ID: st.Cluster.ID.String(), Server: m.b.s.session().ID().String(), Version: m.b.s.opts.Version, CA: m.b.s.home.identity.Member().CAHash(), Servers: []string{}}
	for _, p := range st.Processes {
		if p.API != "" {
			out.Servers = append(out.Servers, p.API)
		}
	}
	return out, nil
}
