package e2e_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// fillChunk returns the MiB that the tests of capacity write at an index.
func fillChunk(index int) []byte {
	return bytes.Repeat(binary.LittleEndian.AppendUint64(nil, uint64(index+1)), 1<<17)
}

func dialVolume(s *server, name string) *nbd.Client {
	s.t.Helper()
	conn, err := nbd.Dial(s.t.Context(), s.uri(name), nbd.DialOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	return conn
}

// fillNewVolume creates a volume, and writes to it until it has so many MiB or the cluster is full. It returns the MiB written.
func fillNewVolume(s *server, name string, limit int) int {
	s.t.Helper()
	s.create(name, "1G", "--replicas", "3")
	conn := dialVolume(s, name)
	defer conn.Close()
	for i := range limit {
		err := conn.WriteAt(s.t.Context(), fillChunk(i), int64(i)<<20, true)
		if errors.Is(err, atoll.ErrNoSpace) {
			return i
		}
		if err != nil {
			s.t.Fatalf("write MiB %d of %s: %v", i, name, err)
		}
	}
	return limit
}

func wantFilled(s *server, name string, count int) {
	s.t.Helper()
	conn, got := dialVolume(s, name), make([]byte, 1<<20)
	defer conn.Close()
	for i := range count {
		err := conn.ReadAt(s.t.Context(), got, int64(i)<<20)
		if err != nil || !bytes.Equal(got, fillChunk(i)) {
			s.t.Fatalf("MiB %d of %s differs: %v", i, name, err)
		}
	}
}

type nodeSpace struct {
	Copysets, Leaving                 int
	TotalBytes, FreeBytes, StrayBytes int64
	Condition                         string
}

// nodeSpaces lists the nodes and their use in percent. It first pauses, so that polling leaves the processors to the servers.
func nodeSpaces(s *server) (nodes []nodeSpace, use []float64) {
	s.t.Helper()
	time.Sleep(250 * time.Millisecond)
	var out struct{ Nodes []nodeSpace }
	s.ask(&out, "node", "ls")
	for _, n := range out.Nodes {
		use = append(use, 100*float64(n.TotalBytes-n.FreeBytes)/float64(max(n.TotalBytes, 1)))
	}
	return out.Nodes, use
}

// A nearly full cluster gains a server. Its disks even out, and take what status promises.
func TestFullClusterGainsAServer(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	const filled = 316
	flags := []string{"--disk-limit", "400M", "--evict-after", "1s"}
	c := &cluster{t: t}
	first := c.join("controller,node,gateway", flags...)
	c.join("node", flags...)
	c.join("node", flags...)
	c.healthy(first, 3)
	if fillNewVolume(first, "old", filled) != filled {
		t.Fatal("the cluster is full too early")
	}
	c.whole(first, "old")
	nodes, use := nodeSpaces(first)
	t.Logf("use before: %.1f", use)

	c.join("node", flags...)
	defer func() { t.Logf("use after: %.1f, of nodes %+v", use, nodes) }()
	eventually(t, "use differs by 5 points at most", func() bool {
		nodes, use = nodeSpaces(first)
		moving := slices.ContainsFunc(nodes, func(n nodeSpace) bool { return n.Leaving > 0 || n.StrayBytes > 0 })
		return len(nodes) == 4 && !moving && slices.Max(use)-slices.Min(use) <= 5
	})
	var status struct{ UsableFreeBytes int }
	first.ask(&status, "status")
	promised, written := status.UsableFreeBytes>>20, fillNewVolume(first, "new", 1000)
	nodes, use = nodeSpaces(first)
	t.Logf("%d MiB were promised and %d written", promised, written)
	if promised < 150 || written < promised*9/10 || written > promised*11/10 {
		t.Error("want at least 150 MiB promised, and that written within 10 %")
	}
	first.atoll("volume", "check", "old")
	c.all[1].kill()
	wantFilled(first, "old", filled)
	wantFilled(first, "new", written)
}

// The replicas of a lost node fit on neither of two smaller ones. Repair divides them, and writes go on.
func TestRepairOntoSmallerDisks(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	const filled, later = 150, 16
	c := &cluster{t: t}
	first := c.join("controller,node,gateway", "--disk-limit", "300M")
	second, lost := c.join("node", "--disk-limit", "300M"), c.join("node", "--disk-limit", "300M")
	c.healthy(first, 3)
	if fillNewVolume(first, "old", filled) != filled {
		t.Fatal("the cluster is full too early")
	}
	c.whole(first, "old")
	id := c.id(lost)
	lost.kill()
	c.awaitUp(first, 2) // Nothing is balanced while a node is down, so repair has to move everything.
	c.join("node", "--disk-limit", "140M")
	c.join("node", "--disk-limit", "140M")
	first.atoll("config", "set", "repair-after", "3s")
	eventually(t, "the lost node is replaced", func() bool {
		nodes, use := nodeSpaces(first)
		if slices.ContainsFunc(nodes, func(n nodeSpace) bool { return strings.Contains(n.Condition, "full") }) {
			t.Fatalf("repair has filled a node: use is %.1f", use)
		}
		return nodes[id-1].Copysets == 0
	})
	first.atoll("node", "remove", strconv.Itoa(id))
	c.healthy(first, 4)
	if fillNewVolume(first, "new", later) != later {
		t.Error("writes fail after the repair")
	}
	first.atoll("volume", "check", "old", "--read")
	second.kill()
	wantFilled(first, "old", filled)
}
