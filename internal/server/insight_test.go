package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// insight is three servers with a disk each. The first keeps the catalog.
type insight struct {
	servers [3]*Server
	dirs    [3]string
	args    [3][]string
}

func TestInsight(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testInsight)
}

func testInsight(t *testing.T) {
	c := &insight{}
	for i := range c.servers {
		c.dirs[i], c.args[i] = testDir(t), []string{"--disk", testDir(t), "--host", fmt.Sprint("h", i), "--redis", "127.0.0.1:0", "--replicas", "3"}
		var token1 []string
		if i > 0 {
			c.args[i] = append(c.args[i], "--roles", "node,gateway", "--join", c.servers[0].cfg.Listen)
			token1 = []string{"--token", token(t, c.servers[0], 0)}
		}
		c.start(t, i, token1...)
	}
	eventually(t, "three nodes", func() bool {
		return c.servers[0].control.Manage.Policies.ActiveNodes() == 3 && c.servers[1].control.Manage.Policies.ActiveNodes() == 3
	})
	succeeds(t)(c.servers[0].control.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "ann", Password: "a long password", Strict: true}))
	t.Run("versions hold space", c.capacity)
	t.Run("keys", c.keys)
	t.Run("clients", c.clients)
	t.Run("rights", c.rights)
	c.lossOfAServer(t)
}

func (c *insight) start(t *testing.T, i int, more ...string) {
	c.servers[i] = start(t, testConfig(t, c.dirs[i], append(more, c.args[i]...)...), Options{historyStep: 250 * time.Millisecond})
}

func (c *insight) asAnn(t *testing.T, i int) *api.Client {
	ann, err := virtualtest.NewAPIClient(c.servers[i].APIAddr(), api.Credential{User: "ann", Password: "a long password"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ann.Close)
	return ann
}

func (c *insight) capacity(t *testing.T) {
	ctx, ok, primary := t.Context(), succeeds(t), c.servers[1]
	create(t, primary, "disk", "writethrough")
	dev := open(t, primary, "disk")
	fill(t, dev, 32, true)
	ok(primary.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk"}}))
	fill(t, dev, 16, true) // Now only the version has the former 1 MiB, on three nodes.
	export.Release(dev)
	rec, err := naming.FindVolume(ctx, primary.cat, "disk")
	ok(nil, err)
	eventually(t, "closed", func() bool { return primary.volumes.CloseID(ctx, rec.ID) })
	closed := time.Now()
	eventually(t, "the space of the version", func() bool {
		r, err := c.servers[2].control.Insight.GetCapacity(ctx, nil)
		if err != nil || r.UsedBytes+r.VersionBytes+r.ReclaimableBytes+r.ReservedBytes+r.FreeBytes != r.TotalBytes {
			t.Fatalf("capacity: %v, %v", r, err)
		}
		if r.VersionBytes < 3<<20 && time.Since(closed) > 5*time.Second { // A stalled catalog has missed the report at the close.
			_, _ = primary.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk", Open: true})
		}
		return r.VersionBytes >= 3<<20 && r.VersionBytes < 4<<20
	})
	ok(primary.control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk@1", Name: "clone"}))
}

func (c *insight) keys(t *testing.T) {
	ctx, ok, redis := t.Context(), succeeds(t), dialRedis(t, c.servers[1])
	redis.want("+OK", `SET "\xff\x00" old`)
	ok(c.servers[0].control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"db0"}}))
	redis.want("+OK", `MSET "\xff\x00" new more 1`)
	for i, s := range c.servers {
		for name, want := range map[string]string{"db0": "2 new", "db0@cur": "2 new", "db0@1": "1 old", "db0@last": "1 old"} {
			list, err := client(t, s).Insight.ListKeys(ctx, &atollv1.ListKeysRequest{Name: name, Prefix: []byte{0xff}})
			if err != nil || len(list.Keys) != 1 {
				t.Fatalf("keys of %s at server %d: %v, %v", name, i, list, err)
			}
			key, err := client(t, s).Insight.GetKey(ctx, &atollv1.GetKeyRequest{Name: name, Key: list.Keys[0].Key})
			if err != nil || fmt.Sprintf("%d %s", list.Total, key.Value) != want {
				t.Errorf("%s at server %d: %v, %v", name, i, key, err)
			}
		}
	}
	want(t, errorOf(c.servers[2].control.Insight.ListKeys(ctx, &atollv1.ListKeysRequest{Name: "disk"})), atoll.ErrInvalid)
	want(t, errorOf(c.servers[2].control.Insight.ListKeys(ctx, &atollv1.ListKeysRequest{Name: "db0@9"})), atoll.ErrNotExist)
}

// wantClients waits until a server lists just these clients of a medium.
func wantClients(t *testing.T, at *api.Client, medium string, want ...string) {
	t.Helper()
	eventually(t, fmt.Sprintf("clients %q of %s", want, medium), func() bool {
		r, err := at.Insight.ListClients(t.Context(), &atollv1.ListClientsRequest{Name: medium})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, c := range r.Clients {
			got = append(got, strings.Join(strings.Fields(fmt.Sprintln(c.Protocol, c.Server, c.User, c.Name, c.Version)), " "))
		}
		slices.Sort(got)
		return slices.Equal(got, want) && int(r.Total) == len(want) && len(r.Unanswered) == 0
	})
}

// A client counts once, at the server that it is connected to.
func (c *insight) clients(t *testing.T) {
	ctx, ok := t.Context(), succeeds(t)
	ok(c.servers[0].control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "anns", Kind: "db", Owner: "ann"}))
	for _, i := range []int{1, 2} {
		redis := dialRedis(t, c.servers[i])
		redis.want("+OK", "SELECT anns")
		redis.want("+OK", fmt.Sprint("CLIENT SETNAME worker", i))
		redis.want("+OK", "SET k v")
	}
	wantClients(t, client(t, c.servers[0]), "anns", "redis h1 root worker1", "redis h2 root worker2")
	wantClients(t, c.asAnn(t, 2), "anns", "redis h1", "redis h2")

	for i, export := range []string{"disk@1", "disk", "disk"} {
		conn, err := virtualtest.DialNBD(ctx, c.servers[i].nbd.URLs(catalog.Medium{}, export, false)[0], nbd.DialOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	wantClients(t, client(t, c.servers[1]), "disk", "nbd h0 1", "nbd h1", "nbd h2")
}

func (c *insight) rights(t *testing.T) {
	ctx, ok, ann := t.Context(), succeeds(t), c.asAnn(t, 0).Insight
	ok(ann.GetHistory(ctx, &atollv1.GetHistoryRequest{}))
	ok(ann.GetCapacity(ctx, &atollv1.GetCapacityRequest{}))
	ok(ann.GetKey(ctx, &atollv1.GetKeyRequest{Name: "anns", Key: []byte("k")}))
	ok(ann.GetMediumHealth(ctx, &atollv1.GetMediumHealthRequest{Name: "anns"}))
	want(t, errorOf(ann.GetHistory(ctx, &atollv1.GetHistoryRequest{Range: durationpb.New(25 * time.Hour)})), atoll.ErrInvalid)
	want(t, errorOf(ann.GetHistorySamples(ctx, &atollv1.GetHistorySamplesRequest{})), atoll.ErrDenied)
	want(t, errorOf(ann.GetMediumHealth(ctx, &atollv1.GetMediumHealthRequest{Name: "disk"})), atoll.ErrDenied)
	want(t, errorOf(ann.ListClients(ctx, &atollv1.ListClientsRequest{Name: "disk"})), atoll.ErrDenied)
	want(t, errorOf(ann.ListKeys(ctx, &atollv1.ListKeysRequest{Name: "db0@1"})), atoll.ErrDenied)
	want(t, errorOf(ann.GetKey(ctx, &atollv1.GetKeyRequest{Name: "db0", Key: []byte("more")})), atoll.ErrDenied)
}

// wantHealth waits until a server reports the given health for a medium.
func wantHealth(t *testing.T, at *Server, medium, health string, tolerates int32) (r *atollv1.GetMediumHealthResponse) {
	t.Helper()
	eventually(t, medium+" is "+health, func() bool {
		r, _ = at.control.Insight.GetMediumHealth(t.Context(), &atollv1.GetMediumHealthRequest{Name: medium})
		return r.GetHealth() == health && r.GetTolerates() == tolerates
	})
	return r
}

// recorded adds up a server's history.
func recorded(ctx context.Context, s *Server) (written, writes, commands, files int64) {
	r, _ := s.control.Insight.GetHistory(ctx, &atollv1.GetHistoryRequest{})
	for _, p := range r.GetPoints() {
		written, writes, commands, files = written+p.WrittenBytes, writes+p.Writes.GetCount(), commands+p.Commands.GetCount(), files+p.Files.GetCount()
	}
	return written, writes, commands, files
}

// The history keeps a stopped server's load, and that server has the history after its restart.
func (c *insight) lossOfAServer(t *testing.T) {
	ctx, ok, first := t.Context(), succeeds(t), c.servers[0]
	if r := wantHealth(t, c.servers[2], "disk", "healthy", 2); len(r.Nodes) != 3 || r.Nodes[2].Bytes < 3<<20 {
		t.Errorf("replicas of the volume: %v", r.Nodes)
	}
	if r := wantHealth(t, first, "clone", "healthy", 2); len(r.Nodes) != 3 || r.Nodes[0].Inherited == 0 {
		t.Errorf("replicas of the clone: %v", r.Nodes)
	}
	ok(first.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "files", Kind: "fs"}))
	opened, err := c.servers[1].volumes.OpenEngineByName(ctx, catalog.KindFS, "files")
	ok(nil, err)
	files := opened.Engine.(*fs.FS).Attach(fs.ClientOptions{})
	if _, err := files.Lookup(fs.Root, "none"); err == nil {
		t.Error("a new file system has a file")
	}
	files.Close()
	opened.Leave()
	complete := func(s *Server) func() bool {
		return func() bool {
			written, writes, commands, files := recorded(ctx, s)
			return written >= 3<<20 && writes >= 48 && commands >= 8 && files >= 1
		}
	}
	for _, s := range c.servers {
		eventually(t, "the history has all servers' work", complete(s))
	}
	mustStop(t, c.servers[1])
	r := wantHealth(t, first, "disk", "degraded", 1)
	if i := slices.IndexFunc(r.Nodes, func(n *atollv1.ReplicaNode) bool { return !n.Up }); i < 0 || r.Nodes[i].Host != "h1" {
		t.Errorf("replicas without a server: %v", r.Nodes)
	}
	if _, writes, _, _ := recorded(ctx, first); writes != 48 {
		t.Errorf("%d writes without the server that made them, want 48", writes)
	}
	c.start(t, 1)
	eventually(t, "the history is there after a restart", complete(c.servers[1]))
}
