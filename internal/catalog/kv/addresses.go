package kv

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// etcd needs a quorum to change a member's address, and the right addresses to form a quorum. So a
// member that waits for a quorum exchanges addresses with every member that it can find. That changes
// only where this process dials. Nothing is stored until each member calls Announce.
//
// The exchange uses the peers' port and mutual TLS. The caller sends one addressMessage and receives one.

const (
	addressALPN     = "atoll-etcd-address/1"
	exchangeEvery   = time.Second
	exchangeTimeout = 2 * time.Second
	maxAddressBytes = 16 << 10
	maxCandidates   = 64
)

type addressMessage struct {
	Cluster uint64 `json:"cluster"`
	Member  uint64 `json:"member"`
	Addr    string `json:"addr"`
	// Others may be out of date, so the receiver only asks at these addresses.
	Others []string `json:"others"`
}

// addressBook holds the addresses that other members have reported for themselves.
type addressBook struct {
	server    *etcdserver.EtcdServer
	transport rafthttp.Transporter
	self      string
	answers   func(ctx context.Context, name, peerAddr string) bool // answers may be nil.
	log       *slog.Logger
	mu        struct {
		sync.Mutex
		reported map[uint64]string
	}
}

// raftTransport returns the server's transport, for which etcd has no accessor. The only other way to
// redirect a member is to edit its database, after which members could disagree about a membership change.
func raftTransport(server *etcdserver.EtcdServer) rafthttp.Transporter {
	field := reflect.ValueOf(server).Elem().FieldByName("r").FieldByName("transport")
	atoll.Assert(field.IsValid() && field.Type() == reflect.TypeFor[rafthttp.Transporter](), "this version of etcd keeps its transport elsewhere")
	return *(*rafthttp.Transporter)(field.Addr().UnsafePointer())
}

// exchangeAddresses answers other members from now on, and searches for them until stop is called.
func (s *EtcdServer) exchangeAddresses(ctx context.Context, opts EtcdOptions) (stop func()) {
	if s.gate == nil || opts.PeerDial == nil {
		return func() {}
	}
	b := &addressBook{server: s.e.Server, transport: raftTransport(s.e.Server), self: s.addr, answers: opts.Answers, log: s.gate.log}
	b.mu.reported = map[uint64]string{}
	s.gate.addresses.Store(b)
	conf := opts.PeerDial.Clone()
	conf.NextProtos = []string{addressALPN}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { b.search(ctx, conf, opts.Seeds) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// search asks at the seeds, at the known addresses, and at those that the last round's answers named.
func (b *addressBook) search(ctx context.Context, conf *tls.Config, seeds []string) {
	var named []string
	for range retry.Every(ctx, exchangeEvery) {
		var candidates []string
		for _, addr := range slices.Concat(b.message().Others, named, seeds) {
			isNew := addr != b.self && !slices.Contains(candidates, addr)
			if isNew && validPeerAddr(addr) && len(candidates) < maxCandidates {
				candidates = append(candidates, addr)
			}
		}
		answers := make([][]string, len(candidates))
		var wg sync.WaitGroup
		for i, addr := range candidates {
			wg.Go(func() {
				answer, err := b.ask(ctx, conf, addr)
				if err != nil {
					b.log.Debug("no controller found", "addr", addr, "err", err)
				}
				answers[i] = answer.Others
			})
		}
		wg.Wait()
		named = slices.Concat(answers...)
	}
}

func (b *addressBook) ask(ctx context.Context, conf *tls.Config, addr string) (addressMessage, error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	raw, err := host.TCP{}.Dial(ctx, addr)
	if err != nil {
		return addressMessage{}, err
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() })
	conn := tls.Client(raw, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		return addressMessage{}, err
	}
	if err := json.NewEncoder(conn).Encode(b.message()); err != nil {
		return addressMessage{}, err
	}
	return b.receive(ctx, conn)
}

// answer is the other end of ask.
func (b *addressBook) answer(ctx context.Context, conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(exchangeTimeout)) // It fails only on a closed connection.
	_, err := b.receive(ctx, conn)
	if err == nil {
		err = json.NewEncoder(conn).Encode(b.message())
	}
	if err != nil {
		b.log.Debug("addresses not exchanged", "peer", conn.RemoteAddr(), "err", err)
	}
}

func (b *addressBook) message() addressMessage {
	cluster := b.server.Cluster()
	out := addressMessage{Cluster: uint64(cluster.ID()), Member: uint64(b.server.MemberID()), Addr: b.self}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range cluster.Members() {
		reported := b.mu.reported[uint64(m.ID)]
		if reported != "" {
			out.Others = append(out.Others, reported)
		}
		if uint64(m.ID) != out.Member && len(m.PeerURLs) > 0 {
			out.Others = append(out.Others, strings.TrimPrefix(m.PeerURLs[0], "https://"))
		}
	}
	return out
}

// receive reads a message, and dials its sender at the reported address from now on.
func (b *addressBook) receive(ctx context.Context, r io.Reader) (addressMessage, error) {
	msg, err := readAddressMessage(r)
	if err != nil {
		return addressMessage{}, err
	}
	if msg.Cluster != uint64(b.server.Cluster().ID()) {
		return addressMessage{}, fmt.Errorf("the member at %s belongs to another etcd cluster: %w", msg.Addr, atoll.ErrIdentity)
	}
	urls := []string{"https://" + msg.Addr}
	for _, m := range b.server.Cluster().Members() {
		if uint64(m.ID) != msg.Member || m.ID == b.server.MemberID() {
			continue
		}
		b.mu.Lock()
		changed := b.mu.reported[msg.Member] != msg.Addr
		b.mu.Unlock()
		moved := !slices.Equal(m.PeerURLs, urls)
		if changed && moved && b.answers != nil && len(m.PeerURLs) > 0 && b.answers(ctx, m.Name, strings.TrimPrefix(m.PeerURLs[0], "https://")) {
			return msg, nil // The sender is a copy, or has two addresses.
		}
		b.mu.Lock()
		b.mu.reported[msg.Member] = msg.Addr
		b.mu.Unlock()
		if changed || moved { // A snapshot or a replayed log entry may have undone an earlier update.
			b.transport.UpdatePeer(m.ID, urls)
		}
		if changed && moved {
			b.log.Info("controller found at a new address", "member", m.Name, "addr", msg.Addr)
		}
	}
	return msg, nil
}

func readAddressMessage(r io.Reader) (msg addressMessage, err error) {
	if err := json.NewDecoder(io.LimitReader(r, maxAddressBytes)).Decode(&msg); err != nil {
		return msg, fmt.Errorf("read a member's address: %w", err)
	}
	if !validPeerAddr(msg.Addr) {
		return msg, fmt.Errorf("member's address %q: want host:port: %w", msg.Addr, atoll.ErrInvalid)
	}
	return msg, nil
}

// validPeerAddr reports whether addr is a host and a port. etcd panics at anything else.
func validPeerAddr(addr string) bool {
	_, port, _ := net.SplitHostPort(addr)
	u, err := url.Parse("https://" + addr)
	return err == nil && u.Host == addr && port != "" && addr != nowhere
}

// offerAddressALPN returns conf with addressALPN for the clients that ask for it. Those of etcd get no ALPN name.
func offerAddressALPN(conf *tls.Config) *tls.Config {
	out := conf.Clone()
	out.GetConfigForClient = func(hello *tls.ClientHelloInfo) (own *tls.Config, err error) {
		own = conf
		if conf.GetConfigForClient != nil {
			own, err = conf.GetConfigForClient(hello)
		}
		if own != nil && slices.Contains(hello.SupportedProtos, addressALPN) {
			own = own.Clone()
			own.NextProtos = []string{addressALPN}
		}
		return own, err
	}
	return out
}

// announceTimeout bounds one attempt. Raft silently drops a membership change while another is pending.
const announceTimeout = 500 * time.Millisecond

// Announce stores this member's address in the cluster, if it has changed. It returns ErrBusy while
// another member is still listed at that address.
func (s *EtcdServer) Announce(ctx context.Context) error {
	if s.addr == "" {
		return nil
	}
	ctx, done := bound(ctx)
	defer done()
	for {
		members, err := s.Members(ctx)
		if err != nil {
			return err
		}
		addr := s.addr
		taken := slices.ContainsFunc(members, func(m Member) bool { return m.ID != s.ID() && slices.Contains(m.Peers, addr) })
		if taken {
			// etcd refuses equal addresses, so members that have swapped theirs would wait for each other.
			// A leading zero in the port spells the new address differently, and frees the old one.
			name, port, _ := net.SplitHostPort(addr)
			addr = net.JoinHostPort(name, "0"+port)
		}
		outdated := slices.ContainsFunc(members, func(m Member) bool { return m.ID == s.ID() && !slices.Contains(m.Peers, addr) })
		switch {
		case !outdated && taken:
			return fmt.Errorf("announce the address %s: another etcd member is listed there: %w", s.addr, atoll.ErrBusy)
		case !outdated:
			return nil
		}
		attempt, cancel := context.WithTimeout(ctx, announceTimeout)
		_, err = s.client.MemberUpdate(attempt, s.ID(), []string{"https://" + addr})
		cancel()
		if err != nil && retry.Sleep(ctx, retryPause) != nil {
			return fmt.Errorf("announce the address of etcd member %x: %w", s.ID(), kind(err))
		}
	}
}
