//go:build linux

package cli

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// IsMountHelper tells whether the program was called as mount(8) calls the helper of a
// type of file systems: /sbin/mount.atoll is another name of the program. For what is mounted
// already mount(8) has the type from the kernel, such as fuse.atoll. umount(8) has a helper too,
// for the type whose kernel does not wait at an unmount.
func IsMountHelper(program string) bool {
	name := filepath.Base(program)
	kind, mounts := strings.CutPrefix(name, "mount.")
	return mounts && (kind == "atoll" || fuse.IsType(kind)) || name == unmountHelper
}

// RunMountHelper mounts as "mount -t atoll NAME DIR -o OPTIONS" and /etc/fstab want it.
// Under the name of umount(8)'s helper, it unmounts.
func RunMountHelper(ctx context.Context, app *App, root *cobra.Command, program string, args []string) int {
	if filepath.Base(program) == unmountHelper {
		return runUnmountHelper(ctx, app, root, args)
	}
	args, err := helperArgs(args)
	if err != nil {
		app.PrintError(root, err)
		return client.ExitCode(err)
	}
	return Run(ctx, app, root, args)
}

// helperArgs turns mount(8)'s arguments into those of "atoll mount".
func helperArgs(args []string) ([]string, error) {
	out := []string{"mount", "--quiet"}
	var places, flags, servers []string
	sloppy := false
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "-o" && i+1 < len(args):
			i++
			for o := range strings.SplitSeq(args[i], ",") {
				name, value, _ := strings.Cut(o, "=")
				switch {
				case name == "ro":
					out = append(out, "--read-only")
				case name == "remount":
					out = append(out, "--remount")
				case name == "server":
					servers = append(servers, value)
				case name == "timeout", name == "token-file", name == "ca-file":
					if at := slices.Index(out, "--"+name); at >= 0 { // mount(8) lets the command line override fstab.
						out = slices.Delete(out, at, at+2)
					}
					out = append(out, "--"+name, value)
				case slices.Contains(ownToMount, name), strings.HasPrefix(name, "x-"), strings.HasPrefix(name, "X-"):
				case len(servers) > 0 && name == o && strings.Contains(o, ":"): // This continues server=a,b.
					servers = append(servers, o)
				default:
					flags = append(flags, o)
				}
			}
		case arg == "-t" && i+1 < len(args):
			i++
		case arg == "-N":
			return nil, client.Usagef("cannot mount in another namespace (--namespace)")
		case arg == "-f": // a trial: nothing is to be mounted
			return []string{"help", "mount"}, nil
		case strings.HasPrefix(arg, "-") && strings.Trim(arg, "-snvrw") == "":
			if strings.Contains(arg, "r") {
				out = append(out, "--read-only")
			}
			sloppy = sloppy || strings.Contains(arg, "s")
		default:
			places = append(places, arg)
		}
	}
	if len(places) != 2 {
		return nil, client.Usagef("want NAME[@VERSION][:/DIRECTORY] DIR [-o OPTIONS], as mount(8) gives them; got %s", count(len(places), "place"))
	}
	if sloppy { // what is not known is left out
		flags = slices.DeleteFunc(flags, func(o string) bool { _, err := fuse.ParseFlags(o); return err != nil })
	}
	if len(servers) > 0 {
		out = append(out, "--server", strings.ReplaceAll(strings.Join(servers, ","), `"`, ""))
	}
	if len(flags) > 0 {
		out = append(out, "--flags", strings.Join(flags, ","))
	}
	return append(append(out, "--"), places...), nil
}

// ownToMount are options that say nothing to a file system, or what holds anyway.
var ownToMount = []string{"", "rw", "defaults", "auto", "noauto", "nofail", "_netdev", "user", "nouser", "users", "owner", "group",
	"exec", "atime", "diratime", "async", "comment", "symfollow",
	// What every mount has; mount(8) repeats it for a remount.
	"default_permissions", "allow_other", "user_id", "group_id", "max_read", "blksize", "rootmode"}
