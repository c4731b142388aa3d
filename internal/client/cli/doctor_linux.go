package cli

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// machineFindings checks the machine and the disk that holds dir.
func machineFindings(dir string) []*atollv1.Finding {
	return append([]*atollv1.Finding{fsyncFinding(dir), spaceFinding(dir)}, hostFindings()...)
}

// hostFindings checks the open files limit, the clock, and the support for mounts and block devices.
func hostFindings() []*atollv1.Finding {
	return []*atollv1.Finding{filesFinding(), clockFinding(), mountFinding(host.FUSEDevice), attachFinding()}
}

// mountFinding reports whether this user can mount file systems.
func mountFinding(device string) *atollv1.Finding {
	cause, fix := host.DiagnoseFUSE(device)
	if cause != "" {
		return &atollv1.Finding{Level: "warn", What: "mount: " + cause, Fix: fix + `; "atoll cp" and WebDAV need no mount`}
	}
	_, errNew := exec.LookPath("fusermount3")
	_, errOld := exec.LookPath("fusermount")
	if os.Getuid() != 0 && errNew != nil && errOld != nil {
		return &atollv1.Finding{Level: "warn", What: "mount: users other than root need fusermount3", Fix: "install the package fuse3"}
	}
	return &atollv1.Finding{Level: "ok", What: "mount: FUSE"}
}

func spaceFinding(dir string) *atollv1.Finding {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return &atollv1.Finding{Level: "warn", What: fmt.Sprintf("free space in %s: %v", dir, err)}
	}
	free := int64(st.Bavail) * st.Bsize
	what := fmt.Sprintf("free space in %s: %s", dir, client.FormatSize(free))
	if free < 1<<30 {
		return &atollv1.Finding{Level: "warn", What: what, Fix: "free at least 1 GiB"}
	}
	return &atollv1.Finding{Level: "ok", What: what}
}

func filesFinding() *atollv1.Finding {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return &atollv1.Finding{Level: "warn", What: "open files limit: " + err.Error()}
	}
	what := fmt.Sprintf("open files limit: %d", r.Max)
	if r.Max < 4096 {
		return &atollv1.Finding{Level: "warn", What: what, Fix: "raise it: ulimit -n 65536, or LimitNOFILE= in the systemd unit"}
	}
	return &atollv1.Finding{Level: "ok", What: what}
}
