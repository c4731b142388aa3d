package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// etcdMember puts the load of an embedded member of etcd on its machine's disk and processor. The keys stay in the one model.
type etcdMember struct {
	log, backend groupCommit
	lastCommit   time.Duration // The database's last commit took so long.
}

// commitPause is the pause between two commits of the database, as kv.commitDatabase chooses it.
func (e *etcdMember) commitPause() time.Duration {
	return min(max(100*time.Millisecond, 9*e.lastCommit), 8*time.Second)
}

// appendToLog returns a channel that is closed once the machine's member has a new entry on its disk.
func (m *machine) appendToLog() <-chan struct{} {
	d := m.disks[0]
	store := func(file string) {
		m.cpu.work(0)
		d.transfer(file, 0, atoll.BlockSize)
		d.flushCache()
	}
	return m.member.log.join(func() {
		store("etcd's log")
		m.member.backend.join(func() {
			time.Sleep(m.member.commitPause())
			began := time.Now()
			store("etcd's pages")
			store("etcd's root")
			m.member.lastCommit = time.Since(began)
		})
	})
}

// replicate waits until the machine's own member and a majority have an entry. The model never loses its quorum this way.
func (m *machine) replicate() {
	others := filter(m.w.machines, func(other *machine) bool { return other != m && other.process != nil })
	stored := make(chan struct{}, len(others))
	for _, other := range others {
		done := other.appendToLog()
		go func() { stored <- <-done }()
	}
	<-m.appendToLog()
	for range min(len(others), len(m.w.machines)/2) {
		<-stored
	}
}

func (p *process) etcdClient() kv.KV {
	client := p.machine.w.etcd.Client(p.name)
	if p.machine.w.plan.embeddedEtcd {
		return embeddedClient{client, p}
	}
	return client
}

// embeddedClient reaches etcd through the member in its process.
type embeddedClient struct {
	kv.KV
	p *process
}

// throughMember runs a request once the member is ready for it. A change must be in the log. A read waits for the
// flush that is under way, which blocks raft's loop. Either goes on if its caller leaves.
func throughMember[T any](ctx context.Context, p *process, change bool, request func(context.Context) (T, error)) (T, error) {
	var result, none T
	if ctx.Err() != nil || p.dead {
		return request(ctx)
	}
	done := make(chan error, 1)
	go func() {
		p.work(0)
		if change {
			p.machine.replicate()
		} else if flushing := p.machine.member.log.running; flushing != nil {
			<-flushing
		}
		var err error
		result, err = request(context.WithoutCancel(ctx))
		p.work(0)
		done <- err
	}()
	limited, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	select {
	case err := <-done:
		return result, err
	case <-limited.Done():
		return none, fmt.Errorf("wait for etcd: %w: %w", atoll.ErrTimeout, limited.Err())
	}
}

func (c embeddedClient) Get(ctx context.Context, key string) (kv.KeyValue, error) {
	return throughMember(ctx, c.p, false, func(ctx context.Context) (kv.KeyValue, error) { return c.KV.Get(ctx, key) })
}

func (c embeddedClient) Range(ctx context.Context, prefix, after string, limit int) ([]kv.KeyValue, int64, error) {
	type page struct {
		keys []kv.KeyValue
		rev  int64
	}
	got, err := throughMember(ctx, c.p, false, func(ctx context.Context) (p page, err error) {
		p.keys, p.rev, err = c.KV.Range(ctx, prefix, after, limit)
		return p, err
	})
	return got.keys, got.rev, err
}

func (c embeddedClient) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	return throughMember(ctx, c.p, len(t.Then) > 0, func(ctx context.Context) (kv.TxnResult, error) { return c.KV.Txn(ctx, t) })
}

func (c embeddedClient) Grant(ctx context.Context, ttl time.Duration) (kv.LeaseID, error) {
	return throughMember(ctx, c.p, true, func(ctx context.Context) (kv.LeaseID, error) { return c.KV.Grant(ctx, ttl) })
}

func (c embeddedClient) Revoke(ctx context.Context, id kv.LeaseID) error {
	return errorOf(throughMember(ctx, c.p, true, func(ctx context.Context) (any, error) { return nil, c.KV.Revoke(ctx, id) }))
}

// KeepAlive needs no disk, since etcd's leader keeps the deadlines in memory.
func (c embeddedClient) KeepAlive(ctx context.Context, id kv.LeaseID) error {
	c.p.work(0)
	return c.KV.KeepAlive(ctx, id)
}
