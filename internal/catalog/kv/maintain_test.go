package kv

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestHistoryGoesByAgeAndBySize(t *testing.T) {
	var m Maintainer
	start, st := time.Now(), EtcdStatus{Quota: 1600, InUse: 10}
	step := func(second int) int64 {
		st.rev = int64(second + 1)
		return m.compactTo(start.Add(time.Duration(second)*time.Second), st)
	}
	for second := range 400 {
		if got, want := step(second), map[int]int64{300: 1, 360: 61}[second]; got != want {
			t.Fatalf("second %d: compacted at %d, want %d", second, got, want)
		}
	}
	st.InUse += 100
	if rev := step(400); rev != 400 {
		t.Errorf("grown by a sixteenth: compacted at %d", rev)
	}
	if rev := step(401); rev != 0 {
		t.Errorf("not grown further: compacted at %d", rev)
	}
}

// Twice the quota is written and no write is refused. An alarm is cleared once the
// records that raised it are gone, and a file that is nearly empty is defragmented.
func TestMaintainer(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	const quota = 16 << 20
	s := startEtcd(t, EtcdOptions{Dir: privateDir(t), Name: "one", Quota: quota})
	defer s.Close()
	ctx, kv, m := testContext(t), s.KV(), &Maintainer{Log: testLog(t), Lock: KeyValue{Key: "/lock"}}
	put := func(key string) error {
		_, err := kv.Txn(ctx, Txn{Then: []Op{{Key: key, Value: make([]byte, quota/32)}}})
		s.e.Server.Backend().ForceCommit()
		return err
	}
	step := func() (bool, error) {
		m.rescued = time.Time{}
		return m.Step(ctx, kv, must(kv.Status(ctx))(t))
	}
	for range 64 {
		if err := put("/same"); err != nil {
			t.Fatal(err)
		}
		must(step())(t)
	}
	for key := "/many/"; put(key) == nil; key += "x" {
	}
	if st := must(kv.Status(ctx))(t); len(st.Alarms) != 1 || st.Alarms[0] != AlarmNoSpace {
		t.Fatalf("%+v", st)
	}
	must(s.client.Delete(ctx, "/many/", clientv3.WithPrefix()))(t)
	if !must(step())(t) {
		t.Fatal("the alarm was not cleared")
	}
	if st := must(kv.Status(ctx))(t); len(st.Alarms) != 0 || st.Size > quota/4 {
		t.Fatalf("%+v", st)
	}

	for range 8 {
		if err := put("/same"); err != nil {
			t.Fatal(err)
		}
	}
	before := must(kv.Status(ctx))(t)
	must(s.client.Delete(ctx, "/same"))(t)
	if err := kv.compact(ctx, must(kv.Status(ctx))(t).rev); err != nil {
		t.Fatal(err)
	}
	for m.defragmented = (time.Time{}); m.defragmented.IsZero(); must(step())(t) {
		mustTxn(t, kv, Txn{Then: []Op{{Key: "/small"}}})
		s.e.Server.Backend().ForceCommit()
	}
	if st := must(kv.Status(ctx))(t); st.Size > before.Size/4 {
		t.Errorf("a file that is nearly empty went from %d to %d bytes", before.Size, st.Size)
	}
}

// History that is due stays while a backup holds it, unless the quota is near.
func TestHeldHistoryIsKept(t *testing.T) {
	t.Parallel()
	s := startEtcd(t, EtcdOptions{Dir: privateDir(t), Name: "one"})
	defer s.Close()
	ctx, kv := testContext(t), s.KV()
	for _, c := range []struct {
		hold      Op
		sixteenth int64 // This many sixteenths of the quota are in use.
		kept      bool
	}{{Op{Key: "/hold"}, 12, true}, {Op{Key: "/hold"}, 15, false}, {Op{Key: "/hold", Delete: true}, 12, false}} {
		old := mustTxn(t, kv, Txn{Then: []Op{{Key: "/a"}}}).Rev
		mustTxn(t, kv, Txn{Then: []Op{c.hold}})
		m, st := &Maintainer{Hold: "/hold", defragmented: time.Now()}, must(kv.Status(ctx))(t)
		st.InUse = st.Quota / 16 * c.sixteenth
		must(m.Step(ctx, kv, st))(t)
		must(m.Step(ctx, kv, st))(t)
		if _, err := kv.Txn(ctx, Txn{Scan: []Scan{{Prefix: "/", Rev: old}}}); (err == nil) != c.kept {
			t.Errorf("%+v: read of an old revision: %v", c, err)
		}
	}
}

// A member that is a few hundred changes behind gets a snapshot (catchUpEntries).
func TestLateMemberGetsSnapshot(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	ctx, dir := testContext(t), privateDir(t)
	ca := newAuthority(t, dir)
	peers := map[string]string{"a": freeAddr(t), "b": freeAddr(t), "c": freeAddr(t)}
	var opts [3]EtcdOptions
	var members [3]*EtcdServer
	var starts errgroup.Group
	for i, name := range []string{"a", "b", "c"} {
		opts[i] = EtcdOptions{Dir: filepath.Join(dir, name), Name: name, PeerAddr: peers[name], PeerTLS: ca.issue(t, name), InitialCluster: peers, ClusterToken: dir}
		starts.Go(func() (err error) {
			members[i], err = StartEtcd(ctx, opts[i])
			return err
		})
	}
	if err := starts.Wait(); err != nil {
		t.Fatal(err)
	}
	defer members[0].Close()
	defer members[1].Close()
	if err := members[2].Close(); err != nil {
		t.Fatal(err)
	}
	var writers sync.WaitGroup
	for range 40 {
		writers.Go(func() {
			for done := 0; done < 10 && ctx.Err() == nil; { // An election loses writes.
				try, cancel := context.WithTimeout(ctx, time.Second)
				if _, err := members[0].KV().Txn(try, Txn{Then: []Op{{Key: "/a"}}}); err == nil {
					done++
				}
				cancel()
			}
		})
	}
	writers.Wait()
	late := startEtcd(t, opts[2]) // This returns when the member has caught up.
	defer late.Close()
	senders := []string{fmt.Sprintf("%x", members[0].ID()), fmt.Sprintf("%x", members[1].ID())}
	for _, family := range must(prometheus.DefaultGatherer.Gather())(t) {
		for _, m := range family.Metric {
			if family.GetName() == "etcd_network_snapshot_receive_inflights_total" && slices.Contains(senders, m.Label[0].GetValue()) {
				return
			}
		}
	}
	t.Error("the member was sent the log")
}

// checkExternalEtcd tests an etcd that requires a client certificate and a password. open starts a user of the store,
// which writes one name when it is called.
func checkExternalEtcd(t *testing.T, open func(KV) (write func())) {
	t.Parallel()
	ctx, dir, addr := testContext(t), privateDir(t), freeAddr(t)
	ca, stranger := newAuthority(t, dir), newAuthority(t, privateDir(t))
	files, other := ca.issue(t, "client"), stranger.issue(t, "client")
	s := startEtcd(t, EtcdOptions{Dir: filepath.Join(dir, "etcd"), Name: "one", ClientAddr: addr, PeerTLS: ca.issue(t, "etcd")})
	defer s.Close()
	for _, name := range []string{"root", "atoll"} {
		must(s.client.RoleAdd(ctx, name))(t)
		must(s.client.UserAdd(ctx, name, name+"-secret"))(t)
		must(s.client.UserGrantRole(ctx, name, name))(t)
	}
	must(s.client.RoleGrantPermission(ctx, "atoll", "/atoll/", "/atoll0", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	must(s.client.AuthEnable(ctx))(t)

	log := slog.New(slog.DiscardHandler)
	good := ExternalEtcd{Endpoints: []string{"https://" + freeAddr(t), "https://" + addr}, CA: files.CA, Cert: files.Cert, Key: files.Key, User: "atoll", Password: "atoll-secret"}
	for name, c := range map[string]struct {
		change func(*ExternalEtcd)
		want   error
	}{
		"wrong password":   {func(x *ExternalEtcd) { x.Password = "wrong" }, atoll.ErrDenied},
		"another CA":       {func(x *ExternalEtcd) { x.CA = other.CA }, atoll.ErrDenied},
		"no CA in file":    {func(x *ExternalEtcd) { x.CA = files.Key }, atoll.ErrInvalid},
		"no key":           {func(x *ExternalEtcd) { x.Key = "" }, atoll.ErrInvalid},
		"another key":      {func(x *ExternalEtcd) { x.Key = other.Key }, atoll.ErrInvalid},
		"no password":      {func(x *ExternalEtcd) { x.Password = "" }, atoll.ErrInvalid},
		"endpoint in http": {func(x *ExternalEtcd) { x.Endpoints = []string{"http://" + addr} }, atoll.ErrInvalid},
	} {
		t.Run(name, func(t *testing.T) {
			x := good
			x.Endpoints = x.Endpoints[1:]
			c.change(&x)
			_, err := x.Dial(ctx, log)
			wantErr(t, err, c.want)
		})
	}
	// Only the settings are looked at; nothing is dialed.
	wantErr(t, ExternalEtcd{Endpoints: []string{"etcd.invalid:2379"}, User: "a", Password: "b"}.check(false), atoll.ErrInvalid)

	kv := must(good.Dial(ctx, log))(t) // Its first endpoint is down.
	defer kv.Close()
	write := open(kv)
	wantErr(t, kv.compact(ctx, 1), atoll.ErrDenied)

	admin := good
	admin.User, admin.Password = "root", "root-secret"
	root := must(admin.Dial(ctx, log))(t)
	defer root.Close()
	client, _, _ := root.client()
	st := must(root.Status(ctx))(t)
	m := &Maintainer{Log: log}
	if err := m.rescue(ctx, root, st); err != nil {
		t.Fatal(err)
	}
	if err := m.defragment(ctx, root, client, st); err != nil {
		t.Fatal(err)
	}

	// Setting a password voids the user's tokens.
	must(client.UserChangePassword(ctx, "atoll", "atoll-secret"))(t)
	for err := error(atoll.ErrTimeout); err != nil; err = kv.KeepAlive(ctx, must(kv.Grant(ctx, time.Minute))(t)) {
	}
	write()
	watch, stop := context.WithCancel(ctx)
	events := kv.Watch(watch, "/atoll/1/media/name/", st.rev+1)
	if b := <-events; b.Err != nil || len(b.Events) != 1 {
		t.Errorf("watch: %+v", b)
	}
	stop()
	for range events {
	}
}

// A learner whose server never starts does not keep others from joining for ever.
func TestUnstartedLearnerIsRemoved(t *testing.T) {
	t.Parallel()
	ctx, dir := testContext(t), privateDir(t)
	s := startEtcd(t, EtcdOptions{Dir: filepath.Join(dir, "etcd"), Name: "one", PeerAddr: freeAddr(t), PeerTLS: newAuthority(t, dir).issue(t, "one")})
	defer s.Close()
	must(s.AddMember(ctx, "two", freeAddr(t)))(t)
	for _, want := range []int{2, 1} {
		must(s.PromoteLearners(ctx))(t)
		if members := must(s.Members(ctx))(t); len(members) != want {
			t.Fatalf("members %+v, want %d", members, want)
		}
		s.unstarted.since = s.unstarted.since.Add(-unstartedLife)
	}
}

func TestIdleStoreIsCompactedOnce(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := startEtcd(t, EtcdOptions{Dir: privateDir(t), Name: "one"})
	defer s.Close()
	ctx, kv := testContext(t), s.KV()
	rev := must(kv.Txn(ctx, Txn{Then: []Op{{Key: "/key"}}}))(t).Rev
	before := s.e.Server.CommittedIndex()
	const passes = 10
	for range passes {
		m := &Maintainer{Log: testLog(t), due: rev}
		must(m.Step(ctx, kv, must(kv.Status(ctx))(t)))(t)
	}
	written := s.e.Server.CommittedIndex() - before // A new member also records its version.
	if written > passes/2 || !kv.isCompacted(ctx, rev) {
		t.Errorf("%d passes wrote %d entries; compacted: %v", passes, written, kv.isCompacted(ctx, rev))
	}
}
