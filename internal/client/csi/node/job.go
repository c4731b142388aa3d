//go:build linux

package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// These are the kinds of jobs. A helper prints one line when its job has taken effect.
const (
	// JobDevice serves a volume as a block device, until SIGTERM. The line is JSON with the fields
	// device and id, which is the attachment's. SIGUSR1 fails requests that wait for the cluster.
	JobDevice = "device"
	// JobMount serves a file system on Dir, until that is unmounted.
	JobMount = "mount"
	// JobFreeze freezes the file system of Dir, until standard input ends or Timeout has passed.
	JobFreeze = "freeze"
)

// Job is what a helper process does.
type Job struct {
	Kind     string        `json:"kind"`
	Name     string        `json:"name,omitempty"` // Name is the medium's name.
	VolumeID string        `json:"volume,omitempty"`
	NodeID   string        `json:"node,omitempty"`
	Dir      string        `json:"dir,omitempty"`
	Flags    string        `json:"flags,omitempty"`
	ReadOnly bool          `json:"readOnly,omitempty"`
	Timeout  time.Duration `json:"timeout,omitempty"` // Timeout limits a request's wait for the cluster, or a freeze.

	// Cluster lets a helper start while the servers of its environment are down.
	Cluster failover.Cluster `json:"cluster,omitzero"`

	// BeginJob uses the fields below.
	HostPID     int      `json:"hostPID,omitempty"`
	Lock        string   `json:"lock,omitempty"`
	NameServers []string `json:"nameServers,omitempty"`
}

// BeginJob is called first by a helper process, with its last argument. It moves the process out
// of the plugin's cgroups, and makes it known as the volume's only helper.
func BeginJob(arg string) (job Job, err error) {
	if err := json.Unmarshal([]byte(arg), &job); err != nil {
		return job, fmt.Errorf("read the helper's job: %v: %w", err, atoll.ErrInvalid)
	}
	if job.Lock != "" {
		fd, err := unix.Open(job.Lock, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600) // fd stays open until the process exits.
		if err == nil {
			err = unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
		}
		if err != nil {
			return job, fmt.Errorf("lock %s: %v: %w", job.Lock, err, atoll.ErrConflict)
		}
	}
	if job.HostPID != 0 {
		if err := joinCgroups(job.HostPID); err != nil {
			return job, fmt.Errorf("move the helper to the host's cgroups: %w", err)
		}
		// Use kubelet's OOM score, because losing the helper costs more than losing any pod. The kernel may refuse.
		_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-999"), 0)
	}
	if len(job.NameServers) > 0 {
		net.DefaultResolver = resolverAt(job.NameServers)
	}
	return job, nil
}

// nameServers returns the addresses in the text of a resolv.conf.
func nameServers(conf string) (addresses []string) {
	for line := range strings.Lines(conf) {
		if words := strings.Fields(line); len(words) >= 2 && words[0] == "nameserver" {
			addresses = append(addresses, net.JoinHostPort(words[1], "53"))
		}
	}
	return addresses
}

// resolverAt asks these name servers in turn. The host's name servers do not know the names of pods and services.
func resolverAt(addresses []string) *net.Resolver {
	var dials atomic.Uint32
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addresses[dials.Add(1)%uint32(len(addresses))])
	}}
}
