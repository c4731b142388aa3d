package server

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/files"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A file system that another server has open is mounted here by relaying the kernel's
// requests to that one, over a connection of members (gateway/fuse has the rest). The
// connection begins with one line of JSON each way: what is to be mounted, and whether
// it is.

// farRequest is the first line.
type farRequest struct {
	Name string `json:"name"`
	Path string `json:"path,omitempty"`
}

// farReply is the second. Code is empty if all is well.
type farReply struct {
	Code    string `json:"code,omitempty"`
	Message string `json:"message,omitempty"`
	Hint    string `json:"hint,omitempty"`
}

// attachFar mounts what another server has open; nil if none has.
func (f *fileMounts) attachFar(ctx context.Context, m *fileMount) (*mounted, error) {
	if strings.Contains(m.Name, "@") {
		return nil, nil // a version is read from any server
	}
	rec, err := f.s.volumes.findAny(ctx, m.Name)
	if err != nil {
		return nil, err
	}
	n, err := (&backend{s: f.s}).ownerOf(ctx, rec.ID)
	if n == nil || err != nil {
		return nil, err
	}
	conn, err := f.dialFar(ctx, n.proc.Wire, farRequest{m.Name, m.Path})
	if err != nil {
		return nil, fmt.Errorf("mount %s from server %s: %w", m.Name, n.proc.Host, err)
	}
	r := m.record()
	mount, err := fuse.Relay(conn, m.Dir, fuse.Options{Name: m.Name, ReadOnly: r.ReadOnly, Flags: r.flags(), Log: f.s.log})
	if err != nil {
		return nil, err
	}
	m.set(mount, "mounted, from server "+n.proc.Host)
	return &mounted{mount, &stay{tenant: &farTenant{s: f.s, process: n.proc}, ended: mount.Lost(), rec: rec, leave: func() {}}}, nil
}

// farTenant is a file system that another server has open.
type farTenant struct {
	broken
	s       *Server
	process catalog.Process
}

// Err tells when that server is no member any more: its machine may have vanished, which
// a connection does not notice for long.
func (t *farTenant) Err() error {
	if _, alive := t.s.cat.State().Processes[t.process.ID]; !alive {
		return fmt.Errorf("server %s: %w", t.process.Host, atoll.ErrUnreachable)
	}
	return nil
}

// dialFar asks a server to serve a mount.
func (f *fileMounts) dialFar(ctx context.Context, addr string, q farRequest) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, mountWait)
	defer cancel()
	conn, err := f.s.dialMember(ctx, addr, protoFiles)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.NetConn().Close() })
	defer stop()
	var r farReply
	text, err := json.Marshal(q)
	if err == nil {
		_, err = conn.Write(append(text, '\n'))
	}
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
	const most = 16 << 10
	text, err := bufio.NewReaderSize(conn, most).ReadSlice('\n')
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// serveFar serves a mount of another server, until it ends or the file system does.
func (f *fileMounts) serveFar(ctx context.Context, conn net.Conn) {
	if !f.enter() {
		_ = conn.Close()
		return
	}
	defer f.guests.Done()
	defer context.AfterFunc(f.ctx, func() { _ = conn.Close() })()
	if err := f.serveGuest(ctx, conn); err != nil {
		f.s.log.Warn("mount of another server not served", "peer", conn.RemoteAddr(), "err", err)
	}
	_ = conn.Close()
}

func (f *fileMounts) serveGuest(ctx context.Context, conn net.Conn) error {
	var q farRequest
	if err := conn.SetDeadline(time.Now().Add(mountWait)); err != nil {
		return err
	}
	if err := readLine(conn, &q); err != nil {
		return err
	}
	visit, root, err := f.receive(ctx, q)
	r := farReply{}
	if err != nil {
		r = farReply{api.KindName(err), err.Error(), api.Hint(err)}
	} else {
		defer visit.leave()
	}
	text, jerr := json.Marshal(r)
	if jerr == nil {
		_, jerr = conn.Write(append(text, '\n'))
	}
	if err != nil || jerr != nil {
		return cmpErr(err, jerr)
	}
	return f.serveVisit(ctx, conn, visit, fuse.Options{Name: q.Name, Root: root, Log: f.s.log})
}

// serveVisit answers a kernel elsewhere until it, the file system or this server ends.
func (f *fileMounts) serveVisit(ctx context.Context, conn net.Conn, visit *stay, o fuse.Options) error {
	f.count(visit.rec.ID, 1)
	defer f.count(visit.rec.ID, -1)
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f.guests.Go(func() {
		select {
		case <-visit.ended:
			cancel()
		case <-ctx.Done():
		}
	})
	if !strings.Contains(o.Name, "@") {
		o.Versions = f.versions(o.Name, visit.open)
	}
	return fuse.Serve(ctx, visit.tenant.(*fs.FS), conn, o)
}

// enter counts a guest, whom stop waits for; false if the server is stopping.
func (f *fileMounts) enter() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.by == nil {
		return false
	}
	f.guests.Add(1)
	return true
}

// mount serves a mount of a machine without a server, whose kernel's requests come over
// the connection. Whoever sends them is believed who they are, and could send anything: so
// it is for root.
func (d *fileDoor) mount(w http.ResponseWriter, r *http.Request) {
	f := d.b.s.files
	if !api.CallerOf(r.Context()).Root {
		api.WriteError(w, http.StatusForbidden, api.WithHint(fmt.Errorf("mounting on a machine without a server: %w", atoll.ErrDenied),
			"it needs root's token; atoll cp and HTTP work for all users"))
		return
	}
	if !f.enter() {
		api.WriteError(w, http.StatusServiceUnavailable, fmt.Errorf("the server is stopping: %w", atoll.ErrUnavailable))
		return
	}
	defer f.guests.Done()
	name, path, err := files.Parse(r.URL.EscapedPath())
	var visit *stay
	var root uint64
	if err == nil {
		visit, root, err = f.receive(r.Context(), farRequest{name, path})
	}
	if err != nil {
		d.web.Fail(w, r, err)
		return
	}
	defer visit.leave()
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		d.web.Fail(w, r, err)
		return
	}
	defer context.AfterFunc(f.ctx, func() { _ = conn.Close() })()
	_, err = fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", files.MountProtocol)
	if err == nil {
		err = f.serveVisit(r.Context(), conn, visit, fuse.Options{Name: name, Root: root, Log: f.s.log})
	}
	if err != nil {
		f.s.log.Warn("mount of a client not served", "peer", r.RemoteAddr, "medium", name, "err", err)
	}
	_ = conn.Close()
}

// receive opens what another server wants to mount.
func (f *fileMounts) receive(ctx context.Context, q farRequest) (*stay, uint64, error) {
	visit, err := f.s.volumes.visit(ctx, catalog.KindFS, q.Name)
	if err != nil {
		return nil, 0, err
	}
	files, ok := visit.tenant.(*fs.FS)
	if !ok {
		visit.leave()
		return nil, 0, fmt.Errorf("open file system %s: %w", q.Name, atoll.ErrUnavailable)
	}
	root, err := subdirectory(files, q.Path)
	if err != nil {
		visit.leave()
		return nil, 0, err
	}
	return visit, root, nil
}
