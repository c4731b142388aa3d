//go:build !linux

package cli

import (
	"context"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Mounts and block devices need Linux. Their commands exist everywhere, and say so when run.

const stopWaitingSignal = syscall.Signal(0)

func errNoMounts() error {
	return api.WithHint(atoll.RequireLinux("mounting"), "connect this system's file manager to the server's /fs/ by WebDAV, or use \"atoll cp\"")
}

func (*App) mount(*cobra.Command, string, *atollv1.MountRequest, bool) error { return errNoMounts() }
func (*App) serveMount(context.Context, *atollv1.MountRequest) error         { return errNoMounts() }
func (*App) umount(*cobra.Command, string, bool) error                       { return errNoMounts() }
func (*App) listMounts(*cobra.Command) error                                 { return errNoMounts() }

func (*App) serveAttachment(*cobra.Command, string, AttachOptions) error {
	return atoll.RequireLinux("attaching a volume")
}

func freeze(string) (thaw func() error, err error) {
	return nil, atoll.RequireLinux("freezing a file system")
}

func ownSession() *syscall.SysProcAttr { return nil }

func moveToScope(int, string) error { return nil }

func signalProcess(int, syscall.Signal) error { return atoll.RequireLinux("a helper process") }

func machineFindings(string) []*atollv1.Finding { return hostFindings() }

func hostFindings() []*atollv1.Finding {
	return []*atollv1.Finding{clockFinding(), {Level: "ok", What: "client on " + runtime.GOOS + ": servers, mounts and block devices need Linux"}}
}

func mkfsArgs(context.Context, string) []string { return nil }
