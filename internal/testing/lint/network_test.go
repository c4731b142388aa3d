package lint

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// A server reaches other servers and its clients through server.Machine, so that the simulation can replace the network.
func TestServersUseTheirOwnNetwork(t *testing.T) {
	parts := regexp.MustCompile(`^internal/(server|primary/route|cluster/(listen|member|disks|discovery)|storage/wire)/`)
	kernel := regexp.MustCompile(`host\.TCP\{\}|[^.\w](net|tls)\.(Dial\w*|Listen\()`)
	allowed := map[string]int{
		"internal/server/machine.go": 1,
		// It does so only if the server's network is the kernel's.
		"internal/cluster/member/clones.go": 1,
		// These belong to the embedded etcd.
		"internal/cluster/listen/members.go": 1, "internal/cluster/member/controllers.go": 1, "internal/cluster/member/tunnel.go": 2,
	}
	for _, path := range sources(t) {
		if !parts.MatchString(path) || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "test/") {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		if found := kernel.FindAll(text, -1); len(found) != allowed[path] {
			t.Errorf("%s uses the kernel's network by %q, want that %d times", path, found, allowed[path])
		}
	}
}
