package cli

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/transfer"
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
		if err := RunProgram(ctx, "mkfs."+kind, append(mkfsArgs(ctx, kind), device)...); err != nil {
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
	const nothingFound = 2 // This is an exit status of blkid.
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
func (a *App) firstData(ctx context.Context, v *atollv1.Volume) (at int64, err error) {
	c, err := a.Dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	d, err := openVolumeWith(ctx, c, v, 1, transfer.OpenNBDReader)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	return d.FirstData(ctx, max(a.Timeout, scanTimeout))
}
