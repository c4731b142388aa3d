package files

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// remoteMount is a mount on a machine without a server.
type remoteMount struct {
	medium        atoll.MediumID
	name, address string
	since         time.Time
}

// noteRemoteMount has Clients list a mount until forget is called. Other servers list their own.
func (f *Mounts) noteRemoteMount(conn net.Conn, id atoll.MediumID, o fuse.Options) (forget func()) {
	if c, ok := conn.(*tls.Conn); ok && c.ConnectionState().NegotiatedProtocol == ALPN {
		return func() {}
	}
	m := &remoteMount{medium: id, name: o.Name, since: time.Now()}
	if a := conn.RemoteAddr(); a != nil && a.Network() != "unix" {
		m.address = a.String()
	}
	f.remote.Store(m, nil)
	return func() { f.remote.Delete(m) }
}

// Clients lists the mounts of a file system and its versions: those of this server, and those
// that it serves to machines without one.
func (f *Mounts) Clients(ctx context.Context, rec catalog.Medium) (out []*atollv1.Client, err error) {
	own, err := f.ListMounts(ctx, nil)
	for _, m := range own.GetMounts() {
		if name, version, _ := naming.SplitName(m.Name); name == rec.Name && !atoll.IsCopyName(m.Name) {
			out = append(out, &atollv1.Client{Protocol: "mount", Address: m.Dir, Version: version, State: m.State})
		}
	}
	for key := range f.remote.Range {
		if m := key.(*remoteMount); m.medium == rec.ID {
			_, version, _ := naming.SplitName(m.name)
			out = append(out, &atollv1.Client{Protocol: "mount", Address: m.address, Version: version, Since: timestamppb.New(m.since)})
		}
	}
	return out, err
}
