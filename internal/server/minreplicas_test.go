package server

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	mediasettings "github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// threeKinds uses a volume, a file system and a database, each named after its kind, through one gateway.
type threeKinds struct {
	t *testing.T
	s *Server
}

func (threeKinds) names() []string { return []string{"volume", "fs", "db"} }

func (k threeKinds) database() *redisClient {
	r := dialRedis(k.t, k.s)
	r.want("+OK", "SELECT db")
	return r
}

// write begins a durable write of one letter to each medium. done counts those that have returned.
func (k threeKinds) write(letter string) (done *atomic.Int32, wait func()) {
	t, disk, db := k.t, dialNBD(k.t, k.s, "volume"), k.database()
	var wg sync.WaitGroup
	done = new(atomic.Int32)
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		defer done.Add(1)
		defer disk.Close()
		if err := disk.WriteAt(t.Context(), []byte(strings.Repeat(letter, atoll.BlockSize)), 0, true); err != nil {
			t.Errorf("write to the volume: %v", err)
		}
	})
	wg.Go(func() {
		defer done.Add(1)
		code, text := clienttest.Send(t, k.s, "", "PUT", "/fs/fs/file", letter, "Authorization", "Bearer "+k.s.home.Token)
		if code/100 != 2 {
			t.Errorf("write to the file system: %d %s", code, text)
		}
	})
	wg.Go(func() {
		defer done.Add(1)
		defer db.Close()
		db.want("+OK", "SET key "+letter)
	})
	return done, wg.Wait
}

func (k threeKinds) read(letter string) {
	k.t.Helper()
	disk, db, block := dialNBD(k.t, k.s, "volume"), k.database(), make([]byte, atoll.BlockSize)
	defer disk.Close()
	defer db.Close()
	noError(k.t, disk.ReadAt(k.t.Context(), block, 0))
	_, file := clienttest.Send(k.t, k.s, "", "GET", "/fs/fs/file", "", "Authorization", "Bearer "+k.s.home.Token)
	if string(block[:1]) != letter || file != letter {
		k.t.Fatalf("the volume has %q and the file %q, want %q", block[:1], file, letter)
	}
	db.want(letter, "GET key")
}

// waitsUntil checks that writes wait, that status says so with the fix, and that they succeed after release.
func (k threeKinds) waitsUntil(letter string, release func()) {
	k.t.Helper()
	c := client(k.t, k.s)
	waiting := func() int {
		status, err := c.Cluster.GetStatus(k.t.Context(), &atollv1.GetStatusRequest{})
		noError(k.t, err)
		return len(slices.DeleteFunc(status.Problems, func(p *atollv1.Problem) bool {
			return p.Code != "below-min-replicas" || !strings.Contains(p.Fix, "set --min-replicas 1")
		}))
	}
	done, wait := k.write(letter)
	eventually(k.t, "status lists the three media", func() bool { return waiting() == 3 || done.Load() > 0 })
	if done.Load() > 0 {
		k.t.Errorf("%d writes of %q returned below the minimum", done.Load(), letter)
	}
	release()
	wait()
	k.read(letter)
	eventually(k.t, "status lists none", func() bool { return waiting() == 0 })
}

func TestWritesWaitForMinReplicas(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testWritesWaitForMinReplicas)
}

func testWritesWaitForMinReplicas(t *testing.T) {
	ctx := t.Context()
	first, second := pair(t, Options{})
	cfg := testConfig(t, testDir(t), "--roles", "node", "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0))
	storage, c, media := start(t, cfg, Options{}), client(t, first), threeKinds{t, second}
	for _, kind := range media.names() {
		request := &atollv1.CreateVolumeRequest{Name: kind, Kind: kind, Replicas: 2, MinReplicas: 2}
		if kind == "volume" {
			request.SizeBytes = 64 << 20
		}
		succeeds(t)(c.Volumes.CreateVolume(ctx, request))
	}
	setAll := func(n int32) {
		for _, name := range media.names() {
			succeeds(t)(c.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: name, MinReplicas: &n}))
		}
	}
	_, wait := media.write("a")
	wait()

	// The primary gives up as in a crash, and its successor opens the media below their minimum.
	mustStop(t, storage)
	for _, h := range second.volumes.Handles() {
		noError(t, h.Medium().Resign(ctx))
	}
	mustStop(t, second)
	media.s = first
	media.read("a")
	media.waitsUntil("b", func() { setAll(1) })

	// The cluster's minimum is capped by the replicas, and applies to segments that are already open.
	succeeds(t)(c.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: "min-replicas", Value: "3"}))
	setAll(0)
	media.waitsUntil("c", func() { storage = start(t, cfg, Options{}) })

	// The primary notices a minimum that was lowered without it, as happens while it opens the medium.
	mustStop(t, storage)
	media.waitsUntil("d", func() {
		for _, name := range media.names() {
			rec, err := first.cat.MediumByName(ctx, name)
			noError(t, err)
			noError(t, mediasettings.Change(&rec, func(s *mediasettings.Settings) { s.MinReplicas = 1 }))
			succeeds(t)(first.cat.UpdateMedium(ctx, rec))
		}
	})

	// Writes that wait do not hold up a stop.
	setAll(2)
	succeeds(t)(io.WriteString(media.database(), "SET key e\r\n"))
	upload, err := virtualtest.Dial("tcp", first.APIAddr())
	noError(t, err)
	defer upload.Close()
	succeeds(t)(io.WriteString(upload, "PUT /fs/fs/file HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nAuthorization: Bearer "+first.home.Token+"\r\n\r\ne"))
	eventually(t, "both wait", func() bool {
		return strings.HasPrefix(problemCodes(first), "below-min-replicas db, below-min-replicas fs")
	})
	stopped := make(chan error, 1)
	go func() { stopped <- first.Stop() }()
	eventually(t, "the server stops", func() bool { return len(stopped) > 0 })
	noError(t, <-stopped)
}

// A medium that waits for replicas fails a snapshot that names it, and a rule copies the other media without it.
func TestGroupsWithMediumBelowMinimum(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testGroupsWithMediumBelowMinimum)
}

func testGroupsWithMediumBelowMinimum(t *testing.T) {
	ctx, must := t.Context(), succeeds(t)
	first, second := pair(t, Options{})
	cfg := testConfig(t, testDir(t), "--roles", "node", "--host", "storage", "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0))
	storage, c, media := start(t, cfg, Options{}), client(t, first), threeKinds{t, first}
	for _, kind := range media.names() {
		request := &atollv1.CreateVolumeRequest{Name: kind, Kind: kind, Replicas: 2}
		if kind == "volume" {
			request.SizeBytes = 64 << 20
		}
		must(c.Volumes.CreateVolume(ctx, request))
	}
	_, wait := media.write("a")
	wait()
	strict := map[string]*Server{"near": first, "remote": second}
	clients := map[string]*redisClient{}
	for name, primary := range strict {
		must(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Replicas: 2, MinReplicas: 2}))
		clients[name] = dialRedis(t, primary)
		clients[name].want("+OK", "SELECT "+name)
		clients[name].want("+OK", "SET key a")
	}
	status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	if noError(t, err); !strings.Contains(status.Availability, "storage") {
		t.Errorf("status does not say that writes depend on the second node's server: %s", status.Availability)
	}

	mustStop(t, storage)
	for name, primary := range strict {
		must(io.WriteString(clients[name], "SET key b\r\n"))
		eventually(t, "the write waits", func() bool { return strings.Contains(problemCodes(primary), "below-min-replicas "+name) })
	}
	begun := time.Now()
	for name := range strict {
		brief, cancel := context.WithTimeout(ctx, time.Minute)
		_, err := c.Versions.CreateVersion(brief, &atollv1.CreateVersionRequest{Media: append(media.names(), name)})
		cancel()
		if want(t, err, atoll.ErrUnavailable); !strings.Contains(err.Error(), fmt.Sprintf("database %q", name)) {
			t.Errorf("the error does not name the medium: %v", err)
		}
	}
	must(first.control.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	must(first.control.Remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "yearly=1"}))
	eventually(t, "the rule has run", func() bool { return strings.Contains(first.cat.State().RemoteRules["all"].State.Error, "is left out") })
	_, wait = media.write("b")
	wait()
	if took := time.Since(begun); took > virtualtest.Limit(10*time.Second, time.Minute) {
		t.Errorf("the snapshots, the rule and the writes took %v", took)
	}
	eventually(t, "the others are copied as a group", func() bool {
		list, _ := first.control.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		copies := list.GetCopies()
		return len(copies) == 3 && !slices.ContainsFunc(copies, func(c *atollv1.Copy) bool { return c.Group == "" || c.Group != copies[0].Group })
	})

	alone := &atollv1.CreateVersionRequest{Media: []string{"near"}}
	want(t, errorOf(c.Versions.CreateVersion(ctx, alone)), atoll.ErrUnavailable)
	snapshot := make(chan error, 1) // A snapshot of one medium outlasts a node's restart.
	go func() { snapshot <- errorOf(c.Versions.CreateVersion(ctx, alone)) }()
	time.Sleep(time.Second)
	start(t, cfg, Options{})
	noError(t, <-snapshot)
	for _, r := range clients {
		r.want("+OK", "") // This is the reply to the write that has waited.
		r.want("b", "GET key")
	}
	media.read("b")
}

func TestMinReplicasIsValidated(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMinReplicasIsValidated)
}

func testMinReplicasIsValidated(t *testing.T) {
	ctx, cfg := t.Context(), testConfig(t, testDir(t), "--redis", "none")
	s := start(t, cfg, Options{})
	c := client(t, s)
	createWith := func(redundancy string, n int32) error {
		return errorOf(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "new", SizeBytes: 1 << 20, Redundancy: redundancy, MinReplicas: n}))
	}
	set := func(redundancy string, n int32) error {
		return errorOf(c.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "disk", Redundancy: redundancy, MinReplicas: &n}))
	}
	configure := func(name, value string) error {
		return errorOf(c.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: name, Value: value}))
	}
	create(t, s, "disk", "volatile")
	noError(t, set("", 3))
	for _, err := range []error{
		createWith("replicas=2", 3), createWith("ec=2+1", 3), createWith("", -1), set("", 4), set("replicas=1", 2),
		errorOf(c.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "disk", Redundancy: "replicas=2"})),
		configure("min-replicas", "6"), configure("min-replicas", "two"), configure("replica-timeout", "900ms"), configure("replica-timeout", "61s"),
	} {
		want(t, err, atoll.ErrInvalid)
	}
	clone, err := c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "clone"})
	is(t, int32(3))(clone.GetMinReplicas(), err)
	noError(t, set("ec=2+1", 2))
	noError(t, configure("replica-timeout", "20s"))
	eventually(t, "the timeout applies", func() bool { return s.replicaTimeout().Seconds() == 20 })
}
