package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Network has the addresses of all hosts.
const Network = "10.77.0.0/24"

// Shape limits both directions of the host's link to mbits Mbit/s, with a switch's short queue.
func (h *Host) Shape(mbits int) error {
	qdisc := func(device string) []string {
		return strings.Fields(fmt.Sprintf("qdisc replace dev %s root tbf rate %dmbit burst 256kb latency 5ms", device, mbits))
	}
	return errors.Join(
		h.Run("", "tc", qdisc("eth0")...),
		output(exec.Command("tc", qdisc(h.port)...)),
		// Most distributions use CUBIC, whatever this machine's default is.
		h.Run("", "ip", "route", "replace", Network, "dev", "eth0", "congctl", "cubic"),
	)
}

// Received returns how many bytes the host's link has delivered to it, headers included.
func (h *Host) Received() (int64, error) {
	var table []byte
	err := h.Within(func() (err error) {
		table, err = os.ReadFile("/proc/thread-self/net/dev")
		return err
	})
	var n int64
	if err == nil {
		_, row, _ := strings.Cut(string(table), "eth0:")
		_, err = fmt.Sscan(row, &n)
	}
	if err != nil {
		return 0, fmt.Errorf("read the link counters of %s: %w", h.Name, err)
	}
	return n, nil
}
