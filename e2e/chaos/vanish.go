package chaos

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// vanishLimit is how long a dead client may keep what it holds. The promise is 30 s, and TCP by
// itself needs a quarter of an hour.
const vanishLimit = 90 * time.Second

// busyMachine is a client host with exclusive attachments and file locks, all in constant use.
type busyMachine struct {
	*rig.Host
	c *Cluster
	// released has a check for each thing that the machine holds, which fails while it does.
	released map[string]func(context.Context) error
	cleanups []func()
}

// vanish cuts off a busy client machine, and waits until the cluster has released what it held. The machine uses the
// primary and one other server.
func (n *Nemesis) vanish(ctx context.Context) (string, undo, error) {
	h, err := n.c.World.AddHost(fmt.Sprint("busy", n.Registers.round))
	if err != nil {
		return "", nil, err
	}
	m := &busyMachine{Host: h, c: n.c, released: map[string]func(context.Context) error{}}
	defer m.close()
	primary := n.Registers.primary
	for _, gateway := range []*Server{primary, n.any(n.c.Others(primary))} {
		if err := errors.Join(m.attach(ctx, primary, gateway), m.lock(ctx, primary, gateway)); err != nil {
			return "", nil, err
		}
	}
	for what, released := range m.released {
		if released(ctx) == nil {
			return "", nil, wrongf("%s is free while its client is alive", what)
		}
	}
	// Answers are lost first, so that each connection dies with unacknowledged data, which turns
	// TCP's keepalive off.
	for _, s := range n.c.Servers {
		err = errors.Join(err, n.c.World.Cut(s.Host, h))
	}
	if err := errors.Join(err, retry.Sleep(ctx, 300*time.Millisecond), n.c.World.Partition([]*rig.Host{h}, Hosts(n.c.Servers...))); err != nil {
		return "", nil, err
	}
	took, err := rig.Eventually(ctx, vanishLimit, "a dead client is gone", func(ctx context.Context) error {
		errs := []error{retry.Sleep(ctx, time.Second)}
		for what, released := range m.released {
			if err := released(ctx); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", what, err))
			}
		}
		return errors.Join(errs...)
	})
	n.serving = n.c.Servers
	return fmt.Sprintf("attachments and locks were released after %v", took.Round(time.Second)), n.heal, err
}

func (m *busyMachine) close() {
	for _, cleanup := range slices.Backward(m.cleanups) {
		cleanup()
	}
}

// attach makes an exclusive attachment of a new volume, as "atoll volume attach" does but without
// a device, and keeps writing to it.
func (m *busyMachine) attach(ctx context.Context, primary, gateway *Server) error {
	name := m.Name + "-volume-" + gateway.Name
	if _, err := primary.Atoll(ctx, "volume", "create", name, "16M"); err != nil {
		return err
	}
	if err := primary.acquire(ctx, name); err != nil {
		return err
	}
	attachment := &nbd.Attachment{ID: atoll.UUID{1}, Generation: 1, Recorded: true}
	err := primary.Call(ctx, func(ctx context.Context, c *api.Client) error {
		info, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name})
		if err != nil {
			return err
		}
		if attachment.Volume, err = atoll.ParseMediumID(info.Id); err != nil {
			return err
		}
		_, err = c.Volumes.AttachVolume(ctx, &atollv1.AttachVolumeRequest{Name: name, Id: attachment.ID.String(), Host: m.Name, Exclusive: true})
		return err
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*vanishLimit)
	var writer sync.WaitGroup
	m.cleanups = append(m.cleanups, writer.Wait, cancel)
	conn, err := nbd.Dial(ctx, m.c.URI(gateway, name), nbd.DialOptions{TLS: m.c.keys.client, DialContext: m.Dial, Attachment: attachment})
	if err != nil {
		return err
	}
	m.cleanups = append(m.cleanups, func() { _ = conn.Close() })
	writer.Go(func() {
		for conn.WriteAt(ctx, registerValue(1), 0, false) == nil {
			_ = retry.Sleep(ctx, 20*time.Millisecond)
		}
	})
	m.released["the attachment through "+gateway.Name] = func(ctx context.Context) error {
		var info struct{ Attachments []struct{ Connected bool } }
		err := primary.Ask(ctx, &info, "volume", "info", name)
		if err == nil && len(info.Attachments) > 0 && info.Attachments[0].Connected {
			err = errors.New("it is still connected")
		}
		return err
	}
	return nil
}

// lock mounts a new file system, locks a file, and keeps writing to it. A mount on the clients'
// host competes for the lock.
func (m *busyMachine) lock(ctx context.Context, primary, gateway *Server) error {
	name := m.Name + "-files-" + gateway.Name
	if _, err := primary.Atoll(ctx, "fs", "create", name); err != nil {
		return err
	}
	own, rival := m.World.Path(name), m.World.Path(name+"-rival")
	if err := errors.Join(primary.acquire(ctx, name), m.mount(m.Host, gateway, name, own), m.mount(m.c.Clients, primary, name, rival)); err != nil {
		return err
	}
	m.released["the lock through "+gateway.Name] = func(ctx context.Context) error {
		_, err := shell(ctx, rival, nil, `flock -n locked true || { echo "it is still held" >&2; exit 1; }`)
		return err
	}
	const script = `exec 3>>"$0/locked"; flock 3; echo; while echo busy >&3 && [ -e "$0/locked" ]; do sleep 0.05; done`
	return m.start(m.Host, exec.Command("bash", "-ec", script, own), own)
}

// mount runs "atoll mount --client" on a host.
func (m *busyMachine) mount(on *rig.Host, gateway *Server, name, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	cmd := exec.Command(m.World.Program, "mount", "--client", "--foreground", name, dir,
		"--server", "https://"+gateway.API(), "--token-file", filepath.Join(gateway.Data, "credential"))
	cmd.Env = gateway.Environ("ATOLL_RUNTIME_DIR=" + m.World.Path(on.Name))
	return m.start(on, cmd, dir)
}

// start runs a process that serves or uses the mount on dir, and waits for its first line.
func (m *busyMachine) start(on *rig.Host, cmd *exec.Cmd, dir string) error {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = os.Stderr
	if err := on.Within(cmd.Start); err != nil {
		return err
	}
	m.cleanups = append(m.cleanups, func() {
		_ = cmd.Process.Kill()
		_ = unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) // This aborts the calls that keep it from dying.
		_ = cmd.Wait()
	})
	deadline := time.AfterFunc(time.Minute, func() { _ = out.Close() })
	defer deadline.Stop()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return fmt.Errorf("start %s: %w", cmd, err)
	}
	return nil
}
