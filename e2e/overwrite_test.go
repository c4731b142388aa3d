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

	other := filepath.Join(s.dir, "other.img")
	image(t, other, 16<<20, 3)
	s.refuses(0, "undo with: atoll restore disk@", "volume", "import", other, "disk", "--overwrite")
	saved := s.versionNumbers("disk")
	s.atoll("volume", "import", other, "disk", "--overwrite", "--discard")
	if now := s.versionNumbers("disk"); now != saved {
		t.Errorf("--discard has saved a version: %s after %s", now, saved)
	}

	if client, err = nbd.Dial(t.Context(), s.uri("disk"), nbd.DialOptions{}); err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	must(t, client.WriteAt(t.Context(), []byte("guest"), 0, false))
	s.refuses(2, "--yes", "restore", "disk@"+saved)
	s.atoll("restore", "disk@"+saved, "--force")
	if client.WriteAt(t.Context(), []byte("guest"), 0, false) == nil {
		t.Error("the client writes to the restored volume")
	}
	restored := filepath.Join(s.dir, "restored.img")
	s.atoll("volume", "export", "disk", restored)
	if checksum(t, restored, 16<<20) != sum {
		t.Error("the saved version differs from the first image")
	}
}
