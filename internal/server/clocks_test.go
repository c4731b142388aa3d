package server

import (
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const hundredDays = 100 * 24 * time.Hour

// wrongClock is a wall clock that a test sets.
type wrongClock struct{ skew atomic.Int64 }

func (c *wrongClock) set(skew time.Duration) { c.skew.Store(int64(skew)) }

func (c *wrongClock) options() Options {
	return Options{Machine: Machine{WallClock: func() time.Time { return time.Now().Add(time.Duration(c.skew.Load())) }}}
}

func perishableConfig(t *testing.T) *Config {
	return testConfig(t, testDir(t), "--host", "first", "--trash-keep", "2m", "--redis", "127.0.0.1:0")
}

// addPerishables leaves a medium in the trash, a copy of a deleted medium, and a scheduled version.
func addPerishables(t *testing.T, s *Server) {
	b, ctx, must := s.control, t.Context(), succeeds(t)
	must(b.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	for _, name := range []string{"vm/disk", "trashed", "scheduled"} {
		create(t, s, name, "")
	}
	must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "scheduled", Schedule: "monthly=1"}))
	must(b.Remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{
		Name: "vms", Remote: "vault", Paths: []string{"vm"}, Keep: "monthly=2", KeepDeleted: durationpb.New(90 * 24 * time.Hour),
	}))
	eventually(t, "the first copy", func() bool {
		return countCopies(t, s) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(maps.Collect(s.cat.State().RemoteJobs.All()))), (*catalog.RemoteJob).Active)
	})
	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "vm/disk", Now: true}))
	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "trashed"}))
	time.Sleep(15 * time.Second) // The store learns of the deletion.
}

func countCopies(t *testing.T, s *Server) int {
	list, err := s.control.Remotes.ListCopies(t.Context(), &atollv1.ListCopiesRequest{Remote: "vault"})
	noError(t, err)
	return len(list.Copies)
}

// wantPerishables gives the leader time to delete, and checks that it has not.
func wantPerishables(t *testing.T, s *Server) {
	t.Helper()
	time.Sleep(15 * time.Second)
	if notes, err := s.cat.TrashNotes(t.Context()); err != nil || len(notes) != 1 {
		t.Errorf("the trash has %v, %v", notes, err)
	}
	if n := countCopies(t, s); n != 1 {
		t.Errorf("the deleted medium has %d copies", n)
	}
	list, err := s.control.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: "scheduled"})
	if err != nil || len(list.Versions) == 0 || list.Versions[0].Number != 1 {
		t.Errorf("the first scheduled version is gone: %v, %v", list, err)
	}
}

func TestWrongClockOfTheOnlyServer(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		for _, name := range []string{"jumps ahead", "boots ahead", "was behind"} {
			t.Run(name, func(t *testing.T) { testWrongClockOfTheOnlyServer(t, name) })
		}
	})
}

func testWrongClockOfTheOnlyServer(t *testing.T, how string) {
	var c wrongClock
	if how == "was behind" {
		c.set(-hundredDays)
	}
	cfg := perishableConfig(t)
	s := start(t, cfg, c.options())
	addPerishables(t, s)
	dialRedis(t, s).want("+OK", "SET k v EX 86400")
	if how == "boots ahead" {
		mustStop(t, s)
	}
	c.skew.Add(int64(hundredDays))
	if how == "boots ahead" {
		s = start(t, cfg, c.options())
	}
	defer mustStop(t, s)
	r := dialRedis(t, s)
	r.want("$-1", "GET k")
	r.want("+OK", "SET brief v PX 500")
	r.want("v", "GET brief")
	time.Sleep(501 * time.Millisecond)
	r.want("$-1", "GET brief")
	wantPerishables(t, s)
	if how != "was behind" {
		c.set(0)
		wantPerishables(t, s)
		r.want("v", "GET k")
	}
}

// The leader is outvoted, so it goes on with the others' time, and status names it.
func TestWrongClockOfOneServerInThree(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testWrongClockOfOneServerInThree)
}

func testWrongClockOfOneServerInThree(t *testing.T) {
	var c wrongClock
	s := start(t, perishableConfig(t), c.options())
	defer mustStop(t, s)
	second, third := joinHost(t, s, "second", "gateway"), joinHost(t, s, "third", "gateway")
	defer mustStop(t, second)
	defer mustStop(t, third)
	addPerishables(t, s)
	r := dialRedis(t, s)
	r.want("+OK", "SET k v EX 86400")
	for skew, text := range map[time.Duration]string{hundredDays: "first is 100 days ahead of", -hundredDays: "first is 100 days behind"} {
		c.set(skew)
		r.want("v", "GET k")
		r.want("+OK", "SET later v EX 86400")
		wantPerishables(t, s)
		if got := skewTexts(t, third); len(got) != 1 || !strings.Contains(got[0], text) {
			t.Errorf("status says %q, want %q", got, text)
		}
		c.set(0)
		eventually(t, "the problem ends", func() bool { return len(skewTexts(t, third)) == 0 })
		r.want("v", "GET later")
	}
	wantPerishables(t, s)
}

func skewTexts(t *testing.T, s *Server) (texts []string) {
	status, err := s.control.Cluster.GetStatus(t.Context(), nil)
	noError(t, err)
	for _, p := range slices.DeleteFunc(status.Problems, func(p *atollv1.Problem) bool { return p.Code != "clock-skew" }) {
		texts = append(texts, p.Text)
	}
	return texts
}

func TestClusterCreatedWithAWrongClock(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		for _, skew := range []time.Duration{8 * time.Hour, 150 * hundredDays, -150 * hundredDays} {
			for _, restart := range []bool{true, false} {
				var c wrongClock
				c.set(skew)
				cfg := testConfig(t, testDir(t))
				s := start(t, cfg, c.options())
				if c.set(0); restart {
					mustStop(t, s)
					s = start(t, cfg, c.options())
				}
				eventually(t, "the certificate is valid", func() bool {
					m := s.membership.Certificate()
					return time.Now().After(m.Begins()) && time.Now().Before(m.Expires())
				})
				mustStop(t, joinHost(t, s, "second", "gateway"))
				mustStop(t, s)
			}
		}
	})
}
