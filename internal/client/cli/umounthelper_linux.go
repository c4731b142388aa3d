package cli

import (
	"context"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// unmountHelper is the program that umount(8) runs for a mount without a block device, such as a plain user's.
const unmountHelper = "umount.fuse.atoll"

// runUnmountHelper makes the changes of a mount durable and unmounts it. It needs no server and no credential.
func runUnmountHelper(ctx context.Context, app *App, root *cobra.Command, args []string) int {
	if os.Getenv("PATH") == "" { // umount(8) removes it for plain users, who need fusermount3.
		_ = os.Setenv("PATH", "/usr/local/bin:/usr/bin:/bin") // This fails only for an invalid name.
	}
	ctx, cancel := context.WithTimeout(ctx, forceWait)
	defer cancel()
	dir, flags, err := unmountHelperArgs(args)
	if err == nil {
		if err = fuse.SyncAndUnmount(ctx, dir, flags); err == nil {
			return 0
		}
		err = api.WithHint(err, "umount --lazy unmounts it anyway")
	}
	app.PrintError(root, err)
	return client.ExitCode(err)
}

// unmountHelperArgs reads umount(8)'s arguments, and returns the flags of umount2(2).
func unmountHelperArgs(args []string) (dir string, flags int, err error) {
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "-l":
			flags |= unix.MNT_DETACH
		case arg == "-f":
			flags |= unix.MNT_FORCE
		case arg == "-n", arg == "-v", arg == "-c": // There is no mtab to write, nothing to report, and no path to resolve.
		case arg == "-r": // A busy mount stays writable, and the error says that it is busy.
		case arg == "-t" && i+1 < len(args):
			i++
		case strings.HasPrefix(arg, "-") || dir != "":
			return "", 0, client.Usagef("%s does not take %s; umount --internal-only does without it", unmountHelper, arg)
		default:
			dir = arg
		}
	}
	if dir == "" {
		return "", 0, client.Usagef("want DIR [-flnrv] [-t TYPE], as umount(8) gives them")
	}
	return dir, flags, nil
}
