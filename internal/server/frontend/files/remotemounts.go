package files

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// A file system that another server has open is mounted here by relaying the kernel's
// requests to that one, over a connection of members (gateway/fuse has the rest). The
// connection begins with one line of JSON each way: what is to be mounted, and whether
// it is.

// ALPN names the mounts of file systems among servers.
const ALPN = "atoll-files/1"

// mountRequest is the first line.
type mountRequest struct {
	Name      string `json:"name"`
	Path      string `json:"path,omitempty"`
	Exclusive bool   `json:"exclusive,omitempty"`
	Place     string `json:"place,omitempty"` // Place is fs.SessionOptions.Place.

	Handle atoll.UUID `json:"handle,omitzero"` // Handle names the mount in requests for locations.
}

// mountReply is the second. Code is empty if all is well.
type mountReply struct {
	Code    string `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
	Hint    string `json:"hint,omitempty"`
}

// attachRemote mounts what another server has open.
func (f *Mounts) attachRemote(ctx context.Context, m *fileMount, n *route.Remote, paused *fuse.Paused) (*mounted, error) {
	r := m.record()
	q := mountRequest{Name: m.Name, Path: m.Path, Exclusive: fuse.IsExclusive(r.Flags), Place: f.place(m), Handle: locate.NewHandle()}
	conn, err := dialMount(ctx, n, q)
	if err != nil {
		return nil, fmt.Errorf("mount %s from server %s: %w", m.Name, n.Process.Host, err)
	}
	o := fuse.Options{Name: m.Name, ReadOnly: r.ReadOnly || strings.Contains(m.Name, "@"), Flags: r.flags(), Exclusive: q.Exclusive, Kernel: f.opts.Kernel, Log: f.log}
	o.Replicas, o.Memory = f.replicas(n, q.Handle), f.journals()
	var mount *fuse.Mount
	if paused != nil {
		life, cancel := f.untilEnd(m) // A replay may take longer than ctx allows, and each of its steps has a deadline.
		defer cancel()
		stop := context.AfterFunc(life, func() { _ = conn.Close() })
		mount, err = paused.Relay(conn, o)
		stop()
	} else {
		mount, err = fuse.Relay(conn, m.Dir, o)
	}
	if err != nil {
		return nil, err
	}
	f.guard(m, mount.Guard)
	m.set(mount, "mounted, from server "+n.Process.Host)
	return &mounted{mount, &mediaset.EngineHandle{Ended: mount.Lost(), Rec: n.Rec, Leave: func() {}}}, nil
}

// dialMount asks a server to serve a mount.
func dialMount(ctx context.Context, n *route.Remote, q mountRequest) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	dialed, err := n.Dial(ctx, ALPN)
	if err != nil {
		return nil, err
	}
	conn := dialed.(*tls.Conn)
	stop := context.AfterFunc(ctx, func() { _ = conn.NetConn().Close() })
	defer stop()
	var r mountReply
	err = json.NewEncoder(conn).Encode(q)
	if err == nil {
		err = readLine(conn, &r)
	}
	if err == nil && r.Code != "" {
		err = api.Told(r.Code, r.Message, r.Hint)
	} else if err != nil {
		err = fmt.Errorf("%v: %w", err, atoll.ErrUnreachable)
	}
	if err != nil {
		_ = conn.NetConn().Close() // there is a worse error
		return nil, err
	}
	return conn, nil
}

// readLine reads a line of JSON from who waits for an answer to it.
func readLine(conn net.Conn, v any) error {
	const maxLine = 16 << 10
	text, err := bufio.NewReaderSize(conn, maxLine).ReadSlice('\n')
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// serveRemote serves a mount of another server, until it ends or the file system does.
func (f *Mounts) serveRemote(ctx context.Context, conn net.Conn) {
	if !f.enter() {
		_ = conn.Close()
		return
	}
	defer f.guests.Done()
	defer context.AfterFunc(f.cutoff, func() { _ = conn.Close() })()
	if err := f.serveGuest(ctx, conn); err != nil {
		f.log.Warn("remote mount not served", "peer", conn.RemoteAddr(), "err", err)
	}
	_ = conn.Close()
}

func (f *Mounts) serveGuest(ctx context.Context, conn net.Conn) error {
	var q mountRequest
	if err := conn.SetDeadline(time.Now().Add(await.Limit)); err != nil {
		return err
	}
	stop := context.AfterFunc(f.ctx, func() { _ = conn.Close() })
	err := readLine(conn, &q)
	stop()
	if err != nil {
		return err
	}
	local, root, err := f.receive(ctx, q)
	r := mountReply{}
	if err != nil {
		r = mountReply{api.KindName(err), err.Error(), api.Hint(err)}
	} else {
		defer local.Leave()
	}
	jerr := json.NewEncoder(conn).Encode(r)
	if err != nil || jerr != nil {
		return cmp.Or(err, jerr)
	}
	o := fuse.Options{Name: q.Name, Root: root, Exclusive: q.Exclusive, Place: q.Place, Locations: f.locations(local, q.Handle), Log: f.log}
	return f.serveLocal(ctx, conn, local, q.Path, o)
}

// serveLocal answers a kernel elsewhere until it, the file system or this server ends.
func (f *Mounts) serveLocal(ctx context.Context, conn net.Conn, local *route.Local, path string, o fuse.Options) error {
	f.count(local.Rec.ID, 1)
	defer f.count(local.Rec.ID, -1)
	defer f.noteRemoteMount(conn, local.Rec.ID, o)()
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.guests.Go(func() {
		select {
		case <-local.Ended:
			cancel()
		case <-ctx.Done():
		}
	})
	if o.Versions == nil && local.Open != nil {
		o.Versions = f.versions(o.Name, local.Open)
	}
	o.Leaving, o.Budget = f.ctx.Done(), f.env.Memory
	o.Usage = usageOf(local, conn)
	defer allowFollowing(local, path, o)()
	return fuse.Serve(ctx, local.Engine.(*fs.FS), conn, o)
}

// enter counts a guest, whom stop waits for; false if the server is stopping.
func (f *Mounts) enter() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.by == nil {
		return false
	}
	f.guests.Add(1)
	return true
}

// mount serves a mount of a machine without a server, whose kernel's requests come over
// the connection. With files.MountProtocol whoever sends them is believed who they are, and
// could send anything: so that is for root.
func (d *fileGateway) mount(w http.ResponseWriter, r *http.Request) {
	f := d.mounts
	if !mayMount(r) {
		api.WriteError(w, http.StatusForbidden, fmt.Errorf("mounting with the rights of root: %w", atoll.ErrDenied))
		return
	}
	if !f.enter() {
		api.WriteError(w, http.StatusServiceUnavailable, fmt.Errorf("the server is stopping: %w", atoll.ErrUnavailable))
		return
	}
	defer f.guests.Done()
	if isUserMount(r) {
		leave, err := f.admitUser(r)
		if err != nil {
			d.web.Fail(w, r, err)
			return
		}
		defer leave()
	}
	name, path, err := files.Parse(r.URL.EscapedPath())
	var local *route.Local
	o := fuse.Options{Name: name, Log: f.log}
	if err == nil && isUserMount(r) {
		local, o, err = f.openForUser(r, name, path)
	} else if err == nil {
		local, o.Root, err = f.receive(r.Context(), mountRequest{Name: name, Path: path})
	}
	if err != nil {
		d.web.Fail(w, r, err)
		return
	}
	defer local.Leave()
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		d.web.Fail(w, r, err)
		return
	}
	defer context.AfterFunc(f.cutoff, func() { _ = conn.Close() })()
	_, err = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
	if err == nil {
		err = f.serveLocal(r.Context(), conn, local, path, o)
	}
	if err != nil {
		f.log.Warn("mount of a client not served", "peer", r.RemoteAddr, "medium", name, "err", err)
	}
	_ = conn.Close()
}

// mayMount reports whether the caller of a request may mount with the protocol that it names.
func mayMount(r *http.Request) bool {
	return isUserMount(r) || auth.Caller(r.Context()).May(auth.Administer, "")
}

// receive opens what another server wants to mount.
func (f *Mounts) receive(ctx context.Context, q mountRequest) (*route.Local, uint64, error) {
	local, remote, err := f.open(ctx, q.Name, route.PreferHere)
	if remote != nil {
		err = fmt.Errorf("file system %q has moved to server %s: %w", q.Name, remote.Process.Host, atoll.ErrBusy)
	}
	if err != nil {
		return nil, 0, err
	}
	root, err := subdirectory(local.Engine.(*fs.FS), q.Path)
	if err != nil {
		local.Leave()
		return nil, 0, err
	}
	return local, root, nil
}
