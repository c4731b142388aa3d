package kv

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Probe returns nil if store answers both a linearizable read and a lease renewal. Either can
// fail alone, because a member sends renewals to its leader over another connection than
// Raft's messages. Probe changes nothing.
func Probe(ctx context.Context, store KV) error {
	const absentKey, absentLease = "/", LeaseID(1)
	if _, err := store.Get(ctx, absentKey); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	if err := store.KeepAlive(ctx, absentLease); !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	return nil
}

// EtcdOver returns a client of the member at the other end of conn. It never reconnects, so
// all its answers come from that member. The caller closes the client, and then conn.
func EtcdOver(conn net.Conn) (*Etcd, error) {
	var used atomic.Bool
	dial := func(context.Context, string) (net.Conn, error) {
		if used.Swap(true) {
			return nil, net.ErrClosed
		}
		return conn, nil
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{nowhere}, DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}, Logger: zap.NewNop(),
	})
	if err != nil {
		return nil, fmt.Errorf("use etcd at %s: %w: %w", conn.RemoteAddr(), err, atoll.ErrInvalid)
	}
	e := newEtcd(client)
	e.own = true
	return e, nil
}
