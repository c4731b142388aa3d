package browse_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestOneFileReadsLittle(t *testing.T) {
	tiertest.Extended(t)
	virtualtest.Run(t, testOneFileReadsLittle)
}

func testOneFileReadsLittle(t *testing.T) {
	count, size, percent := 10_000, 1<<10, 30.0
	if tiertest.FullSize() {
		count, size, percent = 1_000_000, 1<<10, 1
	}
	dir := t.TempDir()
	s := servertest.New(t, "--memory=1G")
	clienttest.CreateUsers(t, s)
	addVault(t, s, dir, false)
	createFiles(t, s, count, size)
	other := servertest.Join(t, s) // Another server takes the versions, of media with two primaries.
	clienttest.OpenVolume(t, other, "disk")

	// A version waits only briefly for the flush, which continues. So a slow machine needs another copy.
	var stored int64
	var before, total float64
	for range 12 {
		copyToVault(t, other, "photos", "disk")
		if stored == 0 {
			_, stored = objects(dir)
		}
		number := count/2 + 123
		wantFile(t, s, fmt.Sprintf("/fs/photos@last@vault:/%d/%d", number/1000, number), contents(number, size))
		_, metrics := get(t, s, "/metrics")
		_, sample, _ := strings.Cut(metrics, "\natoll_remote_browse_bytes_total ")
		clienttest.Succeeds(t)(fmt.Sscan(sample, &total))
		read := total - before
		before = total
		share := 100 * read / float64(stored)
		t.Logf("one of %d files of %d bytes: read %.0f of %d bytes, %.3f %%", count, size, read, stored, share)
		if read >= float64(size) && share < percent {
			return
		}
	}
	t.Errorf("want at least the file, and under %v %%", percent)
}
