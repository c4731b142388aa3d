package disks

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// These are the classes that are detected.
const (
	classSSD = "ssd"
	classHDD = "hdd"
)

// maxStack bounds the depth of devices that are built on others.
const maxStack = 16

// detectClass returns the class of the disk under a directory, or "" if the kernel does not say.
func detectClass(dir string, device uint64) string {
	if class := deviceClass(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device), unix.Minor(device)), maxStack); class != "" {
		return class
	}
	// Btrfs has device numbers of its own.
	mount, err := mountinfo.MountOf(dir)
	if err != nil {
		return ""
	}
	source, err := filepath.EvalSymlinks(mount.Source)
	if err != nil || !strings.HasPrefix(source, "/dev/") {
		return ""
	}
	return deviceClass("/sys/class/block/"+filepath.Base(source), maxStack)
}

// deviceClass returns the class of a block device, given its directory in sysfs. A partition has the class of
// its disk. A device-mapper or md device is hdd if any device under it is.
func deviceClass(dir string, depth int) string {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil || depth == 0 {
		return ""
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	class := ""
	lower, _ := os.ReadDir(filepath.Join(dir, "slaves")) // A plain disk has none.
	for _, d := range lower {
		switch deviceClass(filepath.Join(dir, "slaves", d.Name()), depth-1) {
		case classHDD:
			return classHDD
		case classSSD:
			class = classSSD
		}
	}
	if class != "" {
		return class
	}
	text, _ := os.ReadFile(filepath.Join(dir, "queue", "rotational")) // Without the file the class is unknown.
	return map[string]string{"0": classSSD, "1": classHDD}[strings.TrimSpace(string(text))]
}
