package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/transfer"
)

// scanTimeout bounds the search for data in 2 GiB of a volume.
const scanTimeout = 5 * time.Minute

// formatIfBlank makes a file system on the device of a volume that holds only zeros. It
// leaves one that is there, and refuses any other data. The volume decides what is blank;
// blkid only tells the other two cases apart, so no failure of it leads to formatting.
func (a *App) formatIfBlank(ctx context.Context, v *atollv1.Volume, device, kind string) error {
	at, err := a.firstData(ctx, v)
	if err != nil {
		return fmt.Errorf("check whether volume %s is blank: %w", v.Name, err)
	}
	if at < 0 {
		// Units of 4 KiB spare the server from changing parts of its blocks.
		args := map[string][]string{"ext4": {"-b", "4096"}, "xfs": {"-s", "size=4096"}}[kind]
		if err := a.Command(ctx, "mkfs."+kind, append(args, device)...); err != nil {
			return err
		}
		a.Hint("volume %s was blank and is formatted with %s", v.Name, kind)
		return nil
	}
	found, err := probe(ctx, device)
	what := fmt.Sprintf("data at byte %d and no known file system", at)
	switch {
	case err != nil:
		what = fmt.Sprintf("data that blkid did not identify (%v)", err)
	case found["TYPE"] != "":
		if found["TYPE"] != kind {
			a.Hint("volume %s holds %s and was not formatted", v.Name, found["TYPE"])
		}
		return nil
	case found["PTTYPE"] != "":
		what = fmt.Sprintf("a partition table (%s)", found["PTTYPE"])
	}
	return api.WithHint(fmt.Errorf("--mkfs does not format volume %s, which holds %s: %w", v.Name, what, atoll.ErrExist),
		"attach it without --mkfs; to erase what it holds, run mkfs."+kind+" on the device")
}

// probe returns the tags that blkid finds on a device, none if it recognises nothing.
func probe(ctx context.Context, device string) (map[string]string, error) {
	const nothingFound = 2 // blkid's exit status
	out, err := exec.CommandContext(ctx, "blkid", "-p", "-o", "export", device).Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == nothingFound {
		return nil, nil
	}
	tags := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		tags[name] = value
	}
	return tags, err
}

// firstData returns the offset of a volume's first byte that is not zero, -1 if it has none.
// The volume's map includes what a clone inherited and what is not flushed yet.
func (a *App) firstData(ctx context.Context, v *atollv1.Volume) (at int64, err error) {
	c, err := a.Dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	d, err := OpenVolume(ctx, c, v, 1)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	const step = 2 << 30 // bounds the list of extents
	for off := int64(0); off < d.Size(); off += step {
		if at, err := a.firstDataIn(ctx, d, off, min(step, d.Size()-off)); at >= 0 || err != nil {
			return at, err
		}
	}
	return -1, nil
}

// firstDataIn is firstData for a range. It reads only what is mapped, which may be zeros too.
func (a *App) firstDataIn(ctx context.Context, d *transfer.NBD, off, n int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, max(a.Timeout, scanTimeout))
	defer cancel()
	var mapped [][2]int64
	err := d.Holes(ctx, off, n, func(n int64, hole bool) bool {
		if !hole {
			mapped = append(mapped, [2]int64{off, off + n})
		}
		off += n
		return true
	})
	if err != nil || len(mapped) == 0 {
		return -1, err
	}
	buf, zeros := make([]byte, 1<<20), make([]byte, 1<<20)
	for _, r := range mapped {
		for at := r[0]; at < r[1]; at += int64(len(buf)) {
			p := buf[:min(int64(len(buf)), r[1]-at)]
			if err := d.ReadAt(ctx, p, at); err != nil {
				return -1, err
			}
			if !bytes.Equal(p, zeros[:len(p)]) {
				return at + int64(slices.IndexFunc(p, func(b byte) bool { return b != 0 })), nil
			}
		}
	}
	return -1, nil
}
