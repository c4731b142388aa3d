package gateways_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
)

// mountDriver uses a file system through the kernel. Only administrators may mount; the kernel
// then checks each file's permissions.
type mountDriver struct{}

func (mountDriver) traits() traits {
	tr := traits{kind: "fs", address: apiAddress}
	if dev, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil || dev.Close() != nil || os.Getuid() != 0 {
		tr.skip = "mounting a remote file system needs root and /dev/fuse"
	}
	return tr
}

func (mountDriver) dial(ctx context.Context, at target) (client, error) {
	dir, err := os.MkdirTemp(at.dir, "mount-")
	if err != nil {
		return nil, err
	}
	_, err = at.root.Mounts.Mount(ctx, &atollv1.MountRequest{Name: at.medium, Dir: dir})
	return mountClient{at, dir}, err
}

type mountClient struct {
	target
	mount string
}

func (c mountClient) put(_ context.Context, value string) error {
	f, err := os.OpenFile(filepath.Join(c.mount, valueFile), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Sync(), f.Close())
}

func (c mountClient) get(context.Context) (string, error) {
	text, err := os.ReadFile(filepath.Join(c.mount, valueFile))
	return string(text), err
}

// endPause gives up a mount that waits for its server's next start, as its holder would after minutes.
func (c mountClient) endPause(t *testing.T) {
	busy, err := unix.Open(c.mount, unix.O_PATH|unix.O_CLOEXEC, 0) // The open descriptor keeps the mount in the tree.
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(busy)
	if err := unix.Unmount(c.mount, unix.MNT_FORCE); err != unix.EBUSY {
		t.Fatalf("abort the mount: %v", err)
	}
}

func (c mountClient) close() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if _, err := c.root.Mounts.Unmount(ctx, &atollv1.UnmountRequest{Dir: c.mount, Force: true}); err != nil {
		_ = syscall.Unmount(c.mount, syscall.MNT_FORCE|syscall.MNT_DETACH) // The server has exited and left the mount behind.
	}
}

// operations returns the two ways to get a mount: from the server's machine and from another.
func (mountDriver) operations(_ *testing.T, at target) (all []operation) {
	for _, name := range []string{at.medium, at.medium + "@1", at.own} {
		all = append(all, operation{name: "mount " + name, try: func(ctx context.Context) (string, error) {
			c, err := at.client(at.user)
			if err != nil {
				return "", err
			}
			defer c.Close()
			_, err = c.Mounts.Mount(ctx, &atollv1.MountRequest{Name: name, Dir: filepath.Join(at.dir, "missing")})
			return "", err
		}}, operation{name: "mount " + name + " without a server", try: func(ctx context.Context) (string, error) {
			return outcome(at.request(ctx, http.MethodGet, files.Address(name, ""), "", "Connection", "Upgrade", "Upgrade", files.MountProtocol))
		}})
	}
	return all
}

// oversize announces a kernel request of 1 GiB. The server hangs up without waiting for it.
func (mountDriver) oversize(ctx context.Context, at target) error {
	c, err := api.NewClient(at.api, api.Credential{Token: at.token}, nil)
	if err != nil {
		return err
	}
	conn, err := c.Switch(ctx, files.Address(at.medium, ""), files.MountProtocol)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.Write(binary.NativeEndian.AppendUint32(nil, 1<<30)); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, conn)
	return err
}

func (mountDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	header := []string{"Connection", "Upgrade", "Upgrade", files.MountProtocol}
	if at.user.name != "" {
		header = append(header, "Authorization", "Bearer "+at.token)
	}
	return at.hold(ctx, http.StatusSwitchingProtocols, files.Address(at.medium, ""), header...)
}
