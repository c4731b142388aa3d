package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

const (
	dataPort = "7401"
	etcdPort = "7402"
	// shortPause outlasts a lease and an election, and little more.
	shortPause = 4500 * time.Millisecond
)

// grayFaults leave every server running. Each comes alone, and most aim at the registers' primary.
var grayFaults = map[string]func(*Nemesis, context.Context) (string, undo, error){
	"close the data port":     (*Nemesis).closeDataPort,
	"isolate the primary":     (*Nemesis).isolatePrimary,
	"cut the primary one way": (*Nemesis).cutPrimaryOneWay,
	"cut the primary in part": (*Nemesis).cutPrimaryInPart,
	"cut from etcd's leader":  (*Nemesis).cutFromLeader,
	"drop large packets":      (*Nemesis).dropLargePackets,
	"hung disk":               (*Nemesis).hangDisk,
	"pause each controller":   (*Nemesis).pauseControllers,
	"revoke the lease":        (*Nemesis).revokeLease,
	"busy clients vanish":     (*Nemesis).vanish,
}

// PrimaryFor draws the server that is to be the primary when a fault begins. For a gray fault it
// is a controller, because other servers renew their leases through the data port and simply
// lose them.
func (n *Nemesis) PrimaryFor(ctx context.Context, fault string) *Server {
	if grayFaults[fault] == nil {
		return n.any(n.c.Servers)
	}
	if leader, err := n.c.EtcdLeader(ctx); err == nil && (fault == "cut from etcd's leader" || fault == "revoke the lease") {
		return n.any(n.c.controllers(leader))
	}
	return n.any(n.c.controllers())
}

func (c *Cluster) controllers(except ...*Server) []*Server {
	return slices.DeleteFunc(c.Others(except...), func(s *Server) bool { return !s.Controller })
}

// dropAtPrimary drops the packets between the primary and the other servers that match one of the
// nftables expressions.
func (n *Nemesis) dropAtPrimary(what string, matches ...string) (string, undo, error) {
	primary := n.Registers.primary
	n.serving = n.c.Others(primary)
	errs := []error{primary.Drop(Hosts(n.serving...), matches...)}
	for _, s := range n.serving {
		errs = append(errs, s.Drop(Hosts(primary), matches...))
	}
	return primary.Name + " loses " + what, n.heal, errors.Join(errs...)
}

func (n *Nemesis) closeDataPort(context.Context) (string, undo, error) {
	return n.dropAtPrimary("the packets of port "+dataPort, onPort(dataPort)...)
}

// dropLargePackets acts like a link with the wrong MTU: heartbeats pass, and data does not.
func (n *Nemesis) dropLargePackets(context.Context) (string, undo, error) {
	return n.dropAtPrimary("packets above 1,400 bytes", "meta length > 1400")
}

func (n *Nemesis) isolatePrimary(context.Context) (string, undo, error) {
	return n.dropAtPrimary("all packets but its clients'", "")
}

func (n *Nemesis) cutPrimaryOneWay(context.Context) (string, undo, error) {
	n.serving = n.c.Others(n.Registers.primary)
	from, to := []*Server{n.Registers.primary}, n.serving
	if n.rng.IntN(2) == 0 {
		from, to = to, from
	}
	var errs []error
	for _, x := range from {
		for _, y := range to {
			errs = append(errs, n.c.World.Cut(x.Host, y.Host))
		}
	}
	return "no packets from " + names(from) + " to " + names(to), n.heal, errors.Join(errs...)
}

// leaderAndFollower returns etcd's leader and another controller. One of them is the primary.
func (n *Nemesis) leaderAndFollower(ctx context.Context) (leader, follower *Server, err error) {
	leader, err = n.c.EtcdLeader(ctx)
	follower = n.Registers.primary
	if follower == leader {
		follower = n.any(n.c.controllers(leader))
	}
	return leader, follower, err
}

// cutPrimaryInPart leaves the primary only the one link that it needs to keep its lease. The server
// at the other end reaches everybody, so its clients must be served.
func (n *Nemesis) cutPrimaryInPart(ctx context.Context) (string, undo, error) {
	peer, follower, err := n.leaderAndFollower(ctx)
	if err != nil {
		return "", nil, err
	}
	primary := n.Registers.primary
	if peer == primary {
		peer = follower
	}
	n.serving = []*Server{peer}
	return primary.Name + " reaches only " + peer.Name, n.heal, n.c.World.Partition(Hosts(primary), Hosts(n.c.Others(primary, peer)...))
}

// cutFromLeader cuts the one link between etcd's leader and a controller. That controller must go
// on serving unless the media are at the other end, where a takeover can put them; so only etcd's
// traffic is dropped.
func (n *Nemesis) cutFromLeader(ctx context.Context) (string, undo, error) {
	leader, follower, err := n.leaderAndFollower(ctx)
	if err != nil {
		return "", nil, err
	}
	n.serving = n.c.Servers
	err = errors.Join(leader.Drop(Hosts(follower), onPort(etcdPort)...), follower.Drop(Hosts(leader), onPort(etcdPort)...))
	return "etcd at " + follower.Name + " cut off from its leader " + leader.Name, n.heal, err
}

// hangDisk makes the primary's storage node accept requests and answer none.
func (n *Nemesis) hangDisk(ctx context.Context) (string, undo, error) {
	n.serving = n.c.Servers
	return n.inject(ctx, n.Registers.primary, "pause")
}

// pauseControllers stops one controller after the other, so etcd's leader is among them. A leader
// that resumes may revoke leases that were renewed at its successor.
func (n *Nemesis) pauseControllers(ctx context.Context) (string, undo, error) {
	for _, s := range n.c.controllers() {
		s.Signal(syscall.SIGSTOP)
		err := retry.Sleep(ctx, shortPause)
		s.Signal(syscall.SIGCONT)
		if err := errors.Join(err, n.Registers.ServedAt(ctx, time.Minute, n.c.Servers)); err != nil {
			return "", nil, fmt.Errorf("after a pause of %s: %w", s.Name, err)
		}
	}
	n.serving = n.c.Servers
	return fmt.Sprintf("SIGSTOP of %s in turn, for %v", names(n.c.controllers()), shortPause), n.heal, nil
}

// revokeLease does on purpose what a resumed leader of etcd does rarely. A write at another server
// then asks for a takeover while the primary still trusts its lease. The primary's etcd member is cut
// off for that long, and the other writers pause. Otherwise a renewal or a fenced write would warn it first.
func (n *Nemesis) revokeLease(ctx context.Context) (string, undo, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	primary := n.Registers.primary
	other := n.any(n.c.controllers(primary))
	store, err := kv.DialEtcd([]string{"unix://" + other.etcdSocket()}, nil, nil)
	if err != nil {
		return "", nil, err
	}
	defer store.Close()
	n.Registers.writing.Lock()
	defer n.Registers.writing.Unlock()
	processes, _, err := store.Range(ctx, "/atoll/1/state/process/", "", 100)
	i := slices.IndexFunc(processes, func(p kv.KeyValue) bool { return strings.Contains(string(p.Value), `"api":"`+primary.API()+`"`) })
	if i < 0 {
		return "", nil, fmt.Errorf("find the session of %s: %w", primary.Name, errors.Join(errNoTarget, err))
	}
	if err := primary.Drop(Hosts(n.c.Others(primary)...), onPort(etcdPort)...); err != nil {
		return "", nil, err
	}
	if err := store.Revoke(ctx, processes[i].Lease); err != nil { // An election, or an expiry, came between.
		return "", nil, errors.Join(errNoTarget, err, n.heal(ctx))
	}
	var write sync.WaitGroup
	defer write.Wait()
	write.Go(func() { _ = n.Registers.writeOnce(ctx, other) }) // The outcome is in the history.
	n.serving = n.c.Servers
	return "of " + primary.Name, n.heal, errors.Join(retry.Sleep(ctx, atoll.LeaseUse), n.heal(ctx))
}

// onPort matches both directions of a port's connections.
func onPort(port string) []string { return []string{"tcp dport " + port, "tcp sport " + port} }
