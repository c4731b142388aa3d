package disks

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDeviceClass(t *testing.T) {
	sys := t.TempDir()
	for path, content := range map[string]string{
		"sda/queue/rotational": "1\n", "sda/sda1/partition": "1\n",
		"nvme0n1/queue/rotational": "0\n", "nvme0n1/nvme0n1p2/partition": "2\n",
		"dm-0/queue/rotational": "1\n", "dm-0/slaves/nvme0n1p2": "->nvme0n1/nvme0n1p2",
		"md0/queue/rotational": "0\n", "md0/slaves/dm-0": "->dm-0", "md0/slaves/sda1": "->sda/sda1", "md0/md0p1/partition": "1\n",
		"cycle/slaves/cycle": "->cycle", "8:1": "->sda/sda1",
	} {
		path = filepath.Join(sys, path)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if target, link := strings.CutPrefix(content, "->"); err == nil && link {
			err = os.Symlink(filepath.Join(sys, target), path)
		} else if err == nil {
			err = os.WriteFile(path, []byte(content), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for device, want := range map[string]string{
		"sda": "hdd", "8:1": "hdd", "nvme0n1/nvme0n1p2": "ssd", "dm-0": "ssd", "md0": "hdd", "md0/md0p1": "hdd", "cycle": "", "absent": "",
	} {
		if got := deviceClass(filepath.Join(sys, device), maxStack); got != want {
			t.Errorf("%s is %q, want %q", device, got, want)
		}
	}
}
