package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDoctorExplainsFUSE(t *testing.T) {
	device := filepath.Join(t.TempDir(), "fuse")
	if f := mountFinding(device); f.Level != "warn" || !strings.Contains(f.What, "is not available") || !strings.Contains(f.Fix, "modprobe fuse") {
		t.Errorf("without the device: %v", f)
	}
	if err := os.WriteFile(device, nil, 0); err != nil {
		t.Fatal(err)
	}
	if f := mountFinding(device); os.Getuid() != 0 && !strings.Contains(f.Fix, "chmod 666") || os.Getuid() == 0 && f.Level != "ok" {
		t.Errorf("with mode 0: %v", f)
	}
}
