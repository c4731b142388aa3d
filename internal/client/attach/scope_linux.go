package attach

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// scopeTimeout bounds the wait for systemd.
const scopeTimeout = 10 * time.Second

// MoveToScope gives the helper of a volume a systemd scope of its own, so that it outlives the service or session
// that started it. It needs root, and does nothing on a machine without systemd.
func MoveToScope(pid int, volume string) error {
	// In a container, systemd's socket may be the host's, to which pid would mean another process.
	if name, _ := os.ReadFile("/proc/1/comm"); string(name) != "systemd\n" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), scopeTimeout)
	defer cancel()
	conn, err := systemd.NewSystemdConnectionContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer conn.Close()
	unit, done := "atoll-attach-"+rand.Text()[:10]+".scope", make(chan string, 1)
	if _, err := conn.StartTransientUnitContext(ctx, unit, "fail", scopeProperties(pid, volume), done); err != nil {
		return fmt.Errorf("start %s: %w", unit, err)
	}
	select {
	case result := <-done:
		if result != "done" {
			return fmt.Errorf("start %s: %s: %w", unit, result, atoll.ErrUnavailable)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("start %s: %w", unit, atoll.ErrTimeout)
	}
}

// scopeProperties describe the scope. A shutdown reverses its order: guests stop and file systems are unmounted
// first, then the helper ends, and then the server and the network.
func scopeProperties(pid int, volume string) []systemd.Property {
	return []systemd.Property{
		systemd.PropDescription("Atoll volume " + volume),
		systemd.PropPids(uint32(pid)),
		systemd.PropAfter("atoll.service", "network.target"),
		systemd.PropBefore("pve-guests.service", "pve-ha-lrm.service", "libvirt-guests.service", "remote-fs-pre.target"),
		systemd.PropWants("remote-fs-pre.target"), // Mounts with _netdev follow this target, but only if it is active.
		{Name: "CollectMode", Value: dbus.MakeVariant("inactive-or-failed")},
	}
}
