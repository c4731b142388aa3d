package attach

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// MkfsArgs returns the options for this machine's mkfs.KIND. They choose units of 4 KiB, which save the server
// from partial block writes. They also turn off the features that Linux 5.10 lacks, since a volume moves between
// machines. A mkfs refuses the names of features that are newer than itself, so it is asked first.
func MkfsArgs(ctx context.Context, kind string) []string {
	return mkfsArgs(kind, func(program string, args ...string) string {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.WaitDelay = time.Second
		out, _ := cmd.CombinedOutput() // A usage text comes with a failure, and the format reports a missing program.
		return string(out)
	})
}

func mkfsArgs(kind string, ask func(program string, args ...string) string) (args []string) {
	switch kind {
	case "ext4":
		args = []string{"-b", "4096"}
		var major, minor int
		_, _ = fmt.Sscanf(ask("mke2fs", "-V"), "mke2fs %d.%d", &major, &minor) // An unknown version counts as old.
		if major > 1 || minor >= 47 {
			args = append(args, "-O", "^orphan_file") // After a crash, Linux before 5.15 could not mount it for writing.
		}
	case "xfs":
		args = []string{"-s", "size=4096"}
		usage := ask("mkfs.xfs")
		for _, off := range [][]string{{"-i", "nrext64=0"}, {"-i", "exchange=0"}, {"-n", "parent=0"}, {"-m", "metadir=0"}} {
			if strings.Contains(usage, off[1]) {
				args = append(args, off...)
			}
		}
	case "btrfs":
		if strings.Contains(ask("mkfs.btrfs", "-O", "list-all"), "block-group-tree") {
			args = []string{"-O", "^block-group-tree"}
		}
	}
	return args
}
