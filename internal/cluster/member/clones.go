package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// A clone is a server that starts on a copy of another's data directory. Nothing tells a clone from a server
// that has moved, except that the other one still runs. So of two servers with one identity, the one that runs
// goes on, and the one that starts or lost its session is refused. A server runs if it completes a TLS
// handshake, or keeps renewing its session.

// ErrDuplicate says that another running server has this one's identity.
var ErrDuplicate = fmt.Errorf("one of the two is a copy: %w", atoll.ErrIdentity)

const (
	// quickDial is what an address that drops packets adds to the start of a server that has moved.
	quickDial = 300 * time.Millisecond
	// sessionOutlives is how long the session of a dead server may last. Each election in etcd extends it.
	sessionOutlives = 3 * atoll.LeaseTTL
)

func (s *Membership) duplicateAt(addr string) error {
	return api.WithHint(fmt.Errorf("server %s of the data directory %s is already running at %s; %w", s.home.ID(), s.cfg.Data, addr, ErrDuplicate),
		`to make this a new server, empty its data directory and its disks, and start it with --join and a --token from "atoll token create"; `+
			`if the other one is the copy, stop it and start this one again`)
}

// listener is who listens at an address. It is zero if that is unknown.
type listener struct {
	member string // member is the ID of a server of this cluster.
	absent bool   // The machine has refused the connection.
}

// identify finds out who listens at a port for servers or for etcd's members.
func (s *Membership) identify(ctx context.Context, addr string, dialTimeout time.Duration) listener {
	dial := s.cfg.Net.Dial
	if _, kernel := s.cfg.Net.(host.TCP); kernel { // This dialer keeps the kernel's error numbers.
		dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := dial(dialing, addr)
	if err != nil {
		return listener{absent: errors.Is(err, syscall.ECONNREFUSED)}
	}
	conn := tls.Client(raw, s.home.Identity.ClientTLS(""))
	defer conn.Close()
	ctx, cancel = context.WithTimeout(ctx, listen.HandshakeTimeout)
	defer cancel()
	if conn.HandshakeContext(ctx) != nil {
		return listener{}
	}
	_, id, _ := pki.Identify(conn.ConnectionState().PeerCertificates[0]) // The handshake has verified it.
	return listener{member: id}
}

// refuseCloneAt fails if this server answers at one of addrs, where it does not listen yet.
func (s *Membership) refuseCloneAt(ctx context.Context, addrs []string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, addr := range addrs {
		wg.Go(func() {
			if s.identify(ctx, addr, quickDial).member == s.home.ID() {
				cancel(s.duplicateAt(addr))
			}
		})
	}
	wg.Wait()
	if err := context.Cause(ctx); errors.Is(err, ErrDuplicate) {
		return err
	}
	return nil
}

// formerAddresses lists where a controller may have run before, if that was not at its present address.
func (s *Membership) formerAddresses() []string {
	known := s.home.known(&Config{})
	if !s.home.used || s.opts.Offline || len(s.cfg.Etcd) > 0 || !s.home.Controls(s.cfg) || slices.Contains(known, s.cfg.Reach(listen.PortAfter(s.cfg.Listen, 1))) {
		return nil
	}
	return known
}

// refuseCloneByAddress looks for the original without the catalog, because the start of a controller's
// etcd member would already disturb the original's.
func (s *Membership) refuseCloneByAddress(ctx context.Context) error {
	var addrs []string
	for _, addr := range s.formerAddresses() {
		addrs = append(addrs, addr, listen.PortAfter(addr, 1)) // A controller that waits for a quorum has only etcd's port open.
	}
	// A clone may have kept the setting advertise, which then leads to the original.
	if own := listen.PortAfter(s.cfg.Listen, 1); s.home.used && !s.opts.Offline && s.cfg.Reach(own) != own {
		addrs = append(addrs, s.cfg.Reach(own))
	}
	return s.refuseCloneAt(ctx, addrs)
}

// refuseCloneInQuorum is refuseCloneInCatalog for a controller whose etcd member has not started.
func (s *Membership) refuseCloneInQuorum(ctx context.Context, q *quorumMember) error {
	if !q.listsUs || slices.Contains(q.self.Peers, s.peerAddr()) {
		return nil
	}
	cat, err := catalog.Open(ctx, q.store, nil)
	if err != nil {
		return err
	}
	defer cat.Close()
	return s.refuseCloneInCatalog(ctx, cat)
}

// refuseCloneInCatalog fails if this server runs elsewhere. It must be called before this server listens. When it
// succeeds, the session that the data directory names may be ended.
func (s *Membership) refuseCloneInCatalog(ctx context.Context, cat *catalog.Catalog) error {
	if s.etcdAccess.member() != nil && !kv.HadPeers(s.home.Path(EtcdDir)) {
		return nil // Nobody can have a session in this etcd yet.
	}
	for _, p := range s.twins(cat.State()) {
		switch found := s.identify(ctx, p.Wire, quickDial); {
		case found.member == s.home.ID():
			return s.duplicateAt(p.Wire)
		case found == listener{}:
			return s.outlastTwins(ctx, cat, atoll.UUID{})
		}
	}
	return nil
}

// twins lists the processes that have this server's identity and another address.
func (s *Membership) twins(st *catalog.State) (twins []catalog.Process) {
	for _, p := range st.Processes {
		if p.Member == s.home.ID() && p.API != s.cfg.Reach(s.cfg.Listen) {
			twins = append(twins, p)
		}
	}
	slices.SortFunc(twins, func(a, b catalog.Process) int { return strings.Compare(a.Wire, b.Wire) })
	return twins
}

// outlastTwins waits until the sessions of all twins but own have expired. It fails if one is being renewed.
func (s *Membership) outlastTwins(ctx context.Context, cat *catalog.Catalog, own atoll.UUID) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for steadySince := time.Now(); ; {
		changed := cat.Changed()
		twins := slices.DeleteFunc(s.twins(cat.State()), func(p catalog.Process) bool { return p.ID == own })
		if len(twins) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-tick.C:
			// No session expires without a quorum, and the next election extends them all. A slow read shows either.
			asked := time.Now()
			if _, err := cat.Encryption(ctx); err != nil {
				return err
			}
			if time.Since(asked) > atoll.RenewTimeout {
				steadySince = time.Now()
			} else if time.Since(steadySince) >= sessionOutlives {
				return s.duplicateAt(twins[0].Wire)
			}
		case <-ctx.Done():
			return fmt.Errorf("wait until this server's session at %s has expired: %w: %w", twins[0].Wire, ctx.Err(), atoll.ErrUnavailable)
		}
	}
}

// OpenSoleSession opens this server's session. It fails with ErrDuplicate if the server has one at another address.
func (s *Membership) OpenSoleSession(ctx context.Context, self catalog.Process) (*catalog.Session, error) {
	if err := s.outlastTwins(ctx, s.cat, atoll.UUID{}); err != nil {
		return nil, err
	}
	session, err := s.cat.OpenSession(ctx, self)
	if err != nil {
		return nil, err
	}
	if err := s.outlastTwins(ctx, s.cat, session.ID()); err != nil { // Two may have started concurrently.
		return nil, errors.Join(err, session.Close(ctx))
	}
	return session, nil
}
