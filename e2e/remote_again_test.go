package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A restore of everything is repeated while production goes on.
func TestRemoteRestoreAgain(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	production, drill, store := startServer(t), startServer(t), filepath.Join(tempDir(t), "store")
	production.atoll("remote", "add", "vault", store, "--unencrypted")
	drill.atoll("remote", "add", "vault", store, "--unencrypted", "--existing")
	for _, name := range []string{"data", "wal", "gone", "dir"} {
		production.create(name, "16M")
	}
	production.writeVolume("data", 0, markedData(1, 16<<20))
	production.atoll("remote", "copy", "vault", "gone", "dir")
	production.atoll("rm", "gone", "dir", "--now", "--yes")
	production.atoll("remote", "rule", "set", "nightly", "vault", "data", "wal", "--keep", "yearly=2")
	eventually(t, "the store has a group and the deletions", func() bool {
		out, _, _ := strings.Cut(drill.atoll("remote", "copies", "vault"), "unfinished")
		return strings.Contains(out, "data@1") && strings.Contains(out, "wal@1") && strings.Count(out, "(medium deleted)") == 2
	})
	production.atoll("remote", "rule", "pause", "nightly")
	production.atoll("remote", "copy", "vault", "wal")

	all := []string{"remote", "restore", "vault", "--all", "--media-only"}
	drill.atoll("mkdir", "dir")
	drill.atoll("remote", "limit", "vault", "64K") // The restore would take four minutes.
	if r := drill.try(append(all, "--detach")...); r.code != 0 || !strings.Contains(r.err, "gone had been deleted") {
		t.Fatalf("the first restore: %+v", r)
	}
	drill.mentions("restore data from", append(all, "--detach")...)
	drill.atoll("remote", "limit", "vault", "none")
	drill.atoll(all...)
	wantSameVolume(drill, "data", production, "data")

	drill.atoll("rm", "wal", "--now", "--yes")
	production.atoll("remote", "copy", "vault", "data", "wal")
	drill.mentions("wal from version 1", all...)

	production.stop() // It would repair the labels of its media.
	labels, err := filepath.Glob(filepath.Join(store, "labels", "*", "label"))
	must(t, err)
	for _, path := range labels {
		must(t, os.Truncate(path, 20))
	}
	drill.refuses(8, "label", "remote", "verify", "vault")
	drill.refuses(8, "label", all...)
}
