package server

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The leader has a closed file system compressed when its data is old enough. The nodes then hold less, the figures
// say how much, and one of the three replicas is enough to read.
func TestCompressedFileSystem(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCompressedFileSystem)
}

func testCompressedFileSystem(t *testing.T) {
	c, ctx := newClassCluster(t, 3, 0, "--repair-after", "1h"), t.Context()
	coldAfter := durationpb.New(virtualtest.Limit(5*time.Second, 30*time.Second))
	succeeds(t)(c.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "fs", Kind: "fs", Compress: true, ColdAfter: coldAfter}))
	var text []byte
	for i := 0; len(text) < 6<<20; i++ {
		text = fmt.Appendf(text, "line %d of a log that says much the same each time\n", i)
	}
	tree := files.At(client(t, c.Server).Do, "fs")
	noError(t, tree.Put(ctx, "log", bytes.NewReader(text), int64(len(text)), files.Attrs{}))
	c.close("fs")
	before, _ := c.stored("fs")
	if got := c.info("fs").Compression; got.GetWaitingBytes() < 6<<20 || got.StoredBytes > 0 {
		t.Errorf("young data: %v", got)
	}
	eventually(t, "the nodes hold less by what is saved", func() bool {
		saved := c.info("fs").Compression.GetSavedBytes()
		now, _ := c.stored("fs")
		freed := (before["fast"] - now["fast"]) / 3
		return saved > 5<<20 && freed > saved*95/100 && freed < saved*105/100
	})
	read := func() {
		t.Helper()
		r, err := tree.Open(ctx, "log", 0, -1)
		noError(t, err)
		defer r.Close()
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, text) {
			t.Errorf("the file differs: %v", err)
		}
	}
	c.close("fs")
	c.inject("kill", 1, 2)
	read()
	if want := `atoll_media_compression_bytes{kind="plain",name="fs",type="fs"} 6.`; !strings.Contains(clienttest.Get(t, c.Server, "/metrics"), want) {
		t.Errorf("the metrics lack %s", want)
	}
}
