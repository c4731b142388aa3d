package member

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// A server that joins as a controller is added to etcd as a learner before it has
// started. etcd takes one learner at a time, so one that never starts blocks all later
// joins. A start that fails therefore withdraws the learner, and the next start adds it
// again; controllers remove the learner of a joiner that died.

// joining reports whether this server was admitted as a controller and has never served.
func (s *Membership) joining() bool {
	return s.home.rec.Etcd != "" && !s.home.rec.Served && !s.opts.Offline
}

// startJoiningEtcd starts the etcd member of a server that is joining. The member list that it received at
// its admission may be out of date, so it asks again before any later attempt.
func (s *Membership) startJoiningEtcd(ctx context.Context) (*kv.EtcdServer, error) {
	if !s.home.used {
		etcd, err := s.startEtcd(ctx)
		if !errors.Is(err, atoll.ErrIO) {
			return etcd, err
		}
		s.log.Warn("etcd member not started; retrying with the other members' current addresses", "err", err)
	}
	err := s.throughOthers(ctx, func(ctx context.Context, store *kv.Etcd, self *kv.Member, members int) error {
		if self == nil && members >= maxControllers {
			return nil // The server continues without the controller role.
		}
		if self == nil {
			if err := os.RemoveAll(s.home.Path(EtcdDir)); err != nil {
				return err
			}
		}
		initial, err := store.AddMember(ctx, s.home.rec.Member, s.peerAddr())
		if err != nil {
			return err
		}
		return s.home.change(func(r *Record) { r.Etcd = formatInitial(initial) })
	})
	if err != nil { // The other members may need this one for their quorum.
		s.log.Warn("etcd membership not confirmed; starting with the last known members", "err", err)
	}
	return s.startEtcd(ctx)
}

// WithdrawJoin removes the learner of a server that stops before it has ever served.
func (s *Membership) WithdrawJoin() error {
	if !s.joining() {
		return nil
	}
	err := s.throughOthers(context.Background(), func(ctx context.Context, store *kv.Etcd, self *kv.Member, _ int) error {
		if self == nil || !self.Learner {
			return nil
		}
		return store.RemoveMember(ctx, self.ID)
	})
	if err != nil {
		return fmt.Errorf("withdraw this server from the controllers: %w", err)
	}
	return nil
}

// throughOthers calls fn with etcd as the other controllers serve it, this server's
// member (nil if it has none) and the number of members.
func (s *Membership) throughOthers(ctx context.Context, fn func(ctx context.Context, store *kv.Etcd, self *kv.Member, members int) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	others := slices.DeleteFunc(s.home.known(s.cfg), func(addr string) bool { return !answers(ctx, addr) })
	proxies, store, err := s.dialTunnels(others)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeTunnels(proxies, store)) }()
	members, err := store.Members(ctx)
	if err != nil {
		return err
	}
	var self *kv.Member
	for i, m := range members {
		if m.Name == s.home.rec.Member || m.Name == "" && slices.Contains(m.Peers, s.peerAddr()) {
			self = &members[i]
		}
	}
	return fn(ctx, store, self, len(members))
}

// peerAddr returns where this server's etcd member listens for the others.
func (s *Membership) peerAddr() string { return strings.TrimPrefix(peerURL(s.cfg), "https://") }
