//go:build linux

package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/attach"
	"github.com/atollstore/atoll/internal/client/csi/driver"
	"github.com/atollstore/atoll/internal/client/transfer"
)

// A volume's first format is unfinished if it has only the first of these properties. The second is
// never removed, so a late request of a fenced node cannot have a volume formatted again. Clones
// inherit neither.
const (
	formattingProperty = "csi.formatting"
	formattedProperty  = "csi.formatted"
)

// scanTimeout bounds the search for data in 2 GiB of a volume.
const scanTimeout = time.Minute

// prepare returns the type of the file system on an attached volume. It makes one if the volume is
// blank or its first format is unfinished. Only the cluster decides that: no failure to read or
// to recognise data leads to a format.
func (s *Service) prepare(ctx context.Context, v *volume) (fsType string, err error) {
	described, err := s.describe(ctx, v) // The volume is attached, so no other node can be formatting it.
	if err != nil {
		return "", err
	}
	formatted := described.Properties[formattedProperty] != ""
	if !v.Access.Block {
		if fsType, err = s.inspect(ctx, v, described, described.Properties[formattingProperty] != "" && !formatted); err != nil {
			return "", err
		}
	}
	if v.Access.Block || fsType != "" {
		if !formatted { // From now on, the data belongs to the pods.
			err = s.mark(ctx, v, formattedProperty)
		}
		return fsType, err
	}
	if v.Access.ReadOnly {
		return "", fmt.Errorf("it has no file system, and is to be read-only: %w", atoll.ErrReadOnly)
	}
	fsType = cmp.Or(v.Access.FSType, driver.Ext4)
	return fsType, s.format(ctx, v, fsType)
}

// inspect returns the type of a volume's file system, or "" if it may be formatted. Any other
// content is an error, also after an unfinished format, since somebody else may have written it.
// mkfs.ext4 writes its first block last, and mkfs.xfs clears a flag in it.
func (s *Service) inspect(ctx context.Context, v *volume, described *atollv1.Volume, unfinished bool) (fsType string, err error) {
	head, err := readHead(v.Device)
	if err != nil {
		return "", err
	}
	const xfsInProgress = 126 // This is the offset of sb_inprogress.
	fsType = identify(head)
	blank := bytes.Count(head, []byte{0}) == len(head)
	partialXFS := fsType == driver.XFS && head[xfsInProgress] != 0
	unfinished = unfinished && (blank || partialXFS)
	if fsType != "" && !unfinished {
		if want := v.Access.FSType; want != "" && want != fsType {
			return "", fmt.Errorf("it holds %s, not %s: %w", fsType, want, atoll.ErrUnsupported)
		}
		return fsType, nil
	}
	at, err := s.firstData(ctx, described)
	if err != nil {
		return "", fmt.Errorf("check whether it is blank: %w", err)
	}
	switch {
	case at >= 0 && !unfinished:
		return "", fmt.Errorf("it has data at byte %d but neither ext4 nor XFS, and is not formatted; use it as a block volume: %w", at, atoll.ErrUnsupported)
	case at >= 0 && !v.Access.ReadOnly:
		return "", s.keepLeftovers(ctx, v)
	}
	return "", nil
}

// keepLeftovers takes a version of what looks like an unfinished format. Nothing proves that all of
// it is from mkfs. One a day is kept, because kubelet retries a failing format for ever.
func (s *Service) keepLeftovers(ctx context.Context, v *volume) error {
	request := &atollv1.CreateVersionRequest{Media: []string{v.Name}, Name: "before-format-" + time.Now().UTC().Format(time.DateOnly), Memo: "what an interrupted format had left"}
	if _, err := s.o.Cluster.API.Versions.CreateVersion(ctx, request); err != nil && !errors.Is(err, atoll.ErrExist) {
		return fmt.Errorf("keep what an interrupted format has left: %w", err)
	}
	s.o.Log.Warn("interrupted format is repeated", "volume", v.ID, "name", v.Name, "kept", request.Name)
	return nil
}

// firstData returns the offset of a volume's first byte that is not zero, -1 if it has none.
func (s *Service) firstData(ctx context.Context, described *atollv1.Volume) (int64, error) {
	err := fmt.Errorf("no server has an NBD address: %w", atoll.ErrUnavailable)
	for _, url := range described.Urls {
		var disk *transfer.NBD
		if disk, err = transfer.OpenNBDReader(ctx, url, 1, s.o.Cluster.API.TLSFor(ctx, url)); err == nil {
			at, err := disk.FirstData(ctx, scanTimeout)
			return at, errors.Join(err, disk.Close())
		}
	}
	return 0, err
}

// readHead returns the start of a device, with the superblock of ext4 or XFS.
func readHead(device string) ([]byte, error) {
	f, err := os.Open(device)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	head := make([]byte, atoll.BlockSize)
	if _, err := io.ReadFull(f, head); err != nil {
		return nil, fmt.Errorf("read %s: %w", device, err)
	}
	return head, nil
}

// identify recognizes a file system by its magic number. The kernel's ext4 also mounts ext2 and ext3.
func identify(head []byte) string {
	const extMagic = 1024 + 0x38
	switch {
	case bytes.HasPrefix(head, []byte("XFSB")):
		return driver.XFS
	case bytes.HasPrefix(head[extMagic:], []byte{0x53, 0xef}):
		return driver.Ext4
	}
	return ""
}

// format makes a file system. It is durable before it is recorded as finished, and recorded before
// any pod can write to it.
func (s *Service) format(ctx context.Context, v *volume, fsType string) error {
	if err := s.mark(ctx, v, formattingProperty); err != nil {
		return err
	}
	args := []string{"-q", "-F", "-m", "0", v.Device}
	if fsType == driver.XFS {
		args = []string{"-q", "-f", v.Device}
	}
	if err := run(ctx, "mkfs."+fsType, append(attach.MkfsArgs(ctx, fsType), args...)...); err != nil {
		return err
	}
	if err := host.SyncPath(v.Device); err != nil {
		return err
	}
	s.o.Log.Info("volume formatted", "volume", v.ID, "name", v.Name, "type", fsType)
	return s.mark(ctx, v, formattedProperty)
}

func (s *Service) mark(ctx context.Context, v *volume, property string) error {
	request := &atollv1.SetPropertiesRequest{Path: v.Name, Properties: map[string]string{property: "true"}}
	if _, err := s.o.Cluster.API.Names.SetProperties(ctx, request); err != nil {
		return fmt.Errorf("set its property %s: %w", property, err)
	}
	return nil
}

// run runs a program, which is killed when ctx ends. An error has its output.
func run(ctx context.Context, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %.1000s", program, err, strings.TrimSpace(string(output)))
	}
	return nil
}
