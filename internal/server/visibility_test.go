package server

import (
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// Once its primary has acknowledged a version, every server can read it.
func TestNewVersionIsReadableEverywhere(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testNewVersionIsReadableEverywhere)
}

func testNewVersionIsReadableEverywhere(t *testing.T) {
	first, second := pair(t, Options{})
	eventually(t, "the first server knows the second", func() bool { return len(first.cat.State().Processes) == 2 })
	create(t, first, "disk", "writethrough")
	dev := open(t, first, "disk")
	for i := 1; i <= 10; i++ {
		fill(t, dev, 4, true)
		if _, err := first.control.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"disk"}}); err != nil {
			t.Fatal(err)
		}
		verify(t, open(t, second, fmt.Sprint("disk@", i)), 4)
	}
}
