package e2e_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// An import does not overwrite a volume that a client has open.
func TestOverwriteNeedsTheVolumeAlone(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.atoll("volume", "create", "disk", "16M")
	src, back := filepath.Join(s.dir, "src.img"), filepath.Join(s.dir, "back.img")
	sum := image(t, src, 16<<20, 2)
	client, err := nbd.Dial(t.Context(), s.uri("disk"), nbd.DialOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r := s.try("volume", "import", src, "disk", "--overwrite")
	if err := client.Close(); err != nil {
		t.Error(err)
	}
	if r.code == 0 || !strings.Contains(r.err, "disconnect its clients") {
		t.Errorf("with a client: %+v", r)
	}
	s.atoll("volume", "import", src, "disk", "--overwrite")
	s.atoll("volume", "export", "disk", back)
	if checksum(t, back, 16<<20) != sum {
		t.Error("the volume differs from the image")
	}
}
