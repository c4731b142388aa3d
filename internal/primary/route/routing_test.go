package route_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// routing is a cluster of two servers, of which the second has private metrics.
type routing struct{ first, second *server.Server }

func TestRouting(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRouting)
}

func testRouting(t *testing.T) {
	var r routing
	r.first = servertest.New(t, "--disk", testDir(t), "--redis", "127.0.0.1:0")
	r.second = servertest.Join(t, r.first, "--redis", "127.0.0.1:0", "--private-metrics")
	t.Run("authorizer", r.authorizer)
	t.Run("files after a handover", r.filesAfterHandover)
	t.Run("without memory", r.withoutMemory)
	t.Run("private metrics", r.privateMetrics)
	t.Run("words for kinds", r.wordsForKinds)
	t.Run("listings", r.listings)
	t.Run("frozen server", r.frozenServer)
}

// authorizer covers what gateways with rules of their own get from the authorizer.
func (r routing) authorizer(t *testing.T) {
	ctx, ok, root := t.Context(), succeeds(t), r.first.Control()
	ok(root.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "alice", Owner: "bob"}))
	ok(root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "alice/his", Kind: "db", Owner: "bob", Properties: map[string]string{"k": "v"}}))

	alice := r.first.Env().Control.As(auth.Principal{Name: "alice"})
	ok(alice.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "alice/db3", Kind: "db"}))
	for _, q := range []*atollv1.CreateVolumeRequest{
		{Name: "alice/db16", Kind: "db"}, {Name: "alice/db4", Kind: "fs"}, {Name: "alice/db4", Kind: "db", Owner: "bob"},
	} {
		want(t, errorOf(alice.CreateVolume(ctx, q)), atoll.ErrDenied)
	}
	if e, err := alice.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "alice/his"}); err != nil || e.Owner != "bob" || e.Id != "" || len(e.Properties) > 0 {
		t.Errorf("another user's entry: %v, %v", e, err)
	}
	want(t, errorOf(alice.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: "alice"})), atoll.ErrDenied)
	want(t, errorOf(alice.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: "alice/his"})), atoll.ErrDenied)
	want(t, errorOf(alice.Volumes(ctx, "", 1)), atoll.ErrDenied)

	b := mimeifront.NewBackend(r.first.Env())
	ok(nil, b.Create(ctx, mimei.Medium{Name: "mimei/m", Kind: mimei.KindDB, Owner: "bob"}))
	ok(b.Backup(ctx, "mimei/m", "", nil))
	for _, name := range []string{"elsewhere", "mimei2/m"} {
		want(t, b.Create(ctx, mimei.Medium{Name: name, Kind: mimei.KindDB}), atoll.ErrDenied)
	}
	want(t, b.Register(ctx, "eve", "e"), atoll.ErrDenied)
	for _, who := range []string{"", "alice"} {
		ctx := mimei.WithPrincipal(ctx, auth.Principal{Name: who, Dir: atoll.MiMeiDir})
		want(t, errorOf(b.Visit(ctx, mimei.KindDB, "alice/his", 0)), atoll.ErrDenied)
		want(t, errorOf(b.Backup(ctx, "alice/his", "", nil)), atoll.ErrDenied)
		want(t, b.Remove(ctx, "alice/his"), atoll.ErrDenied)
	}
}

// filesAfterHandover checks that a request that was forwarded to the former primary reaches the new one.
func (r routing) filesAfterHandover(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	ok(r.first.Control().Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs"}))
	ok(r.first.Control().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "photos", Open: true}))
	moveTo(t, r.first, "photos", r.second)
	resp, err := client(t, r.first).Do(api.Forwarding(ctx), http.MethodPut, files.Address("photos", "a"), nil, strings.NewReader("late"), 4)
	ok(resp, err)
	ok(nil, resp.Body.Close())
	if text := clienttest.Get(t, r.second, files.Address("photos", "a")); text != "late" || isOpen(r.first, "photos") {
		t.Errorf("the file has %q, or the file system has come back", text)
	}
}

// withoutMemory checks that a server that admits nothing new still takes over media, and serves what
// other servers forward to it.
func (r routing) withoutMemory(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	for _, name := range []string{"closed", "moved", "orphan"} {
		create(t, r.first, name, "writethrough")
	}
	ok(r.first.Control().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "moved", Open: true}))
	ok(r.second.Control().Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "db0", Kind: "db"}))
	ok(r.second.Control().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "db0", Open: true}))
	dead, err := r.first.Env().Catalog.OpenSession(ctx, catalog.Process{Host: "dead"})
	ok(dead, err)
	ok(r.first.Env().Catalog.Acquire(ctx, clienttest.MediumID(t, r.first, "orphan"), dead))
	ok(nil, dead.Close(ctx))

	r.second.Env().Memory.InjectExhaustion(true)
	defer r.second.Env().Memory.InjectExhaustion(false)
	want(t, errorOf(r.second.Control().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "closed", Open: true})), atoll.ErrUnavailable)
	ok(r.second.Control().Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "orphan", Open: true}))
	moveTo(t, r.first, "moved", r.second)

	if c, err := virtualtest.DialNBD(ctx, nbd.Address{Network: "unix", Addr: clienttest.NBDSocket(r.second), Export: "moved"}.String(), nbd.DialOptions{}); err == nil {
		t.Error("a new NBD client was admitted", c.Close())
	}
	if line, _ := dialRedis(t, r.second).Reader.ReadString('\n'); !strings.HasPrefix(line, "-OOM") {
		t.Errorf("a new Redis client got %q", line)
	}
	ok(nil, dialNBD(t, r.first, "moved").WriteAt(ctx, []byte("x"), 0, true))
	dialRedis(t, r.first).Want("+OK", "SET k v")
}

func (r routing) privateMetrics(t *testing.T) {
	for s, private := range map[*server.Server]bool{r.first: false, r.second: true} {
		name := "shown-" + s.Env().Session().ID().String()
		create(t, s, name, "writethrough")
		dev := open(t, s, name)
		defer clienttest.Release(s, dev)
		q, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.APIAddr()+"/metrics", nil)
		resp, err := (&http.Transport{DialContext: virtualtest.DialContext, DisableKeepAlives: true}).RoundTrip(q)
		succeeds(t)(resp, err)
		text, err := io.ReadAll(resp.Body)
		succeeds(t)(nil, errors.Join(err, resp.Body.Close()))
		if strings.Contains(string(text), name) == private || !strings.Contains(string(text), "atoll_media_open") {
			t.Errorf("private %v: without a login the metrics are:\n%s", private, text)
		}
		if !strings.Contains(clienttest.Get(t, s, "/metrics"), name) {
			t.Errorf("private %v: root does not see the volume", private)
		}
	}
}

// wordsForKinds checks that events and tasks do not take a file system for a volume of 64 TiB.
func (r routing) wordsForKinds(t *testing.T) {
	ctx, ok, c := t.Context(), succeeds(t), client(t, r.first)
	ok(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "notes", Kind: "fs"}))
	resp, err := c.Do(ctx, http.MethodPut, files.Address("notes", "a"), nil, strings.NewReader(strings.Repeat("x", 1<<20)), 1<<20)
	ok(resp, err)
	ok(nil, resp.Body.Close())
	if _, err := c.Do(ctx, http.MethodGet, files.Address("nots", "a"), nil, nil, 0); err == nil || !strings.Contains(err.Error(), `file system "nots"`) {
		t.Errorf("a file system that does not exist: %v", err)
	}
	ok(c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "notes", Name: "copy"}))
	task, err := r.first.Control().Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "copy"})
	ok(task, err)
	eventually(t, "flattened", func() bool {
		task, err = r.first.Control().Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: task.Id})
		return err != nil || task.Ended != nil
	})
	if err != nil || task.State != api.TaskDone || task.Done != task.Total || task.Total < 1<<20 || task.Total > 1<<30 {
		t.Errorf("flatten: %v, %v", task, err)
	}
	moveTo(t, r.first, "notes", r.second)
	var texts []string
	eventually(t, "two events", func() bool {
		events, _, err := r.first.Env().Catalog.Events(ctx, "")
		texts = nil
		for _, e := range events {
			if e.Kind == "call" && e.Object == "notes" {
				texts = append(texts, e.Text)
			}
		}
		return err == nil && len(texts) >= 2
	})
	if slices.Sort(texts); !slices.Equal(texts, []string{"create file system", "move file system"}) {
		t.Errorf("events: %q", texts)
	}
}

// frozenServer checks that calls to a server that answers nothing end with its lease.
func (r routing) frozenServer(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	l, err := virtualtest.Listen("127.0.0.1:0")
	ok(l, err)
	asked := make(chan string, 100)
	frozen := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		asked <- q.URL.Path[strings.LastIndexByte(q.URL.Path, '/')+1:]
		<-ctx.Done()
	})}
	go frozen.Serve(tls.NewListener(l, r.second.Env().Identity.ServerTLS()))
	defer frozen.Close()
	sess, err := r.first.Env().Catalog.OpenSession(ctx, catalog.Process{Host: "frozen", API: l.Addr().String(), Wire: "frozen", Duty: catalog.Duty{Work: 1 << 20}})
	ok(sess, err)
	defer sess.Close(ctx)
	eventually(t, "it is known", func() bool { return r.second.Env().Catalog.State().Processes[sess.ID()].API != "" })

	errs := make(chan error, 2)
	go func() {
		errs <- errorOf(r.second.Control().Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: sess.ID().String()[:8] + "-1"}))
	}()
	go func() {
		var err error
		for h, i := maintenance.NewShedder(r.second.Worker()), 0; i < maintenance.ShedAfter; i++ {
			err = h.Look(ctx, time.Now())
		}
		errs <- err
	}()
	limit := time.After(patience)
	for waiting := map[string]bool{"GetTask": true, "GetLoad": true}; len(waiting) > 0; {
		select {
		case call := <-asked:
			delete(waiting, call)
		case <-limit:
			t.Fatalf("never asked: %v", waiting)
		}
	}
	ok(nil, sess.Close(ctx))
	for range 2 {
		select {
		case err := <-errs:
			want(t, err, atoll.ErrUnreachable)
		case <-limit:
			t.Fatal("a call outlives the lease")
		}
	}
}
