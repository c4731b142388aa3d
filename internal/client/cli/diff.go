package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// alsoFrom lets --from mean --from-snap.
func alsoFrom(cmd *cobra.Command) {
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "from" {
			name = "from-snap"
		}
		return pflag.NormalizedName(name)
	})
}

// diffRow prints one range of a diff in fixed columns, since a diff is printed
// as it comes.
const diffRow = "%14s  %14s  %s\n"

func (a *App) printDiff(ctx context.Context, c *api.Client, req *atollv1.DiffRequest) error {
	if a.Output == "json" {
		return a.printDiffJSON(ctx, c, req)
	}
	var changed, zeroed int64
	err := Diff(ctx, c, req, func(e *atollv1.Extent) bool {
		kind := "data"
		if e.Zero {
			kind, zeroed = "zero", zeroed+e.Length
		} else {
			changed += e.Length
		}
		if a.Output == "jsonl" {
			return a.JSON(e) == nil
		}
		if changed+zeroed == e.Length {
			fmt.Fprintf(a.Out, diffRow, "OFFSET", "LENGTH", "KIND")
		}
		fmt.Fprintf(a.Out, diffRow, strconv.FormatInt(e.Offset, 10), strconv.FormatInt(e.Length, 10), kind)
		return true
	})
	if err == nil && a.Output == "table" {
		a.Hint("%s of data, %s of zeros", client.FormatSize(changed), client.FormatSize(zeroed))
	}
	return err
}

// diffJSON is a whole diff.
type diffJSON struct {
	Extents []extentJSON `json:"extents"`
	Size    int64        `json:"sizeBytes"` // of the volume, at the later version
	Data    int64        `json:"dataBytes"` // of extents that hold data
	Zero    int64        `json:"zeroBytes"` // of those that read as zeros now
}

type extentJSON struct {
	Length int64 `json:"length"`
	Offset int64 `json:"offset"`
	Zero   bool  `json:"zero"`
}

func (a *App) printDiffJSON(ctx context.Context, c *api.Client, req *atollv1.DiffRequest) error {
	all := diffJSON{Extents: []extentJSON{}}
	size, err := diffSized(ctx, c, req, func(e *atollv1.Extent) bool {
		all.Extents = append(all.Extents, extentJSON{e.Length, e.Offset, e.Zero})
		if e.Zero {
			all.Zero += e.Length
		} else {
			all.Data += e.Length
		}
		return true
	})
	if err != nil {
		return err
	}
	all.Size = size
	return a.Plain(all)
}

// Usage is what one state of a volume takes.
type Usage struct {
	Name        string `json:"name"`
	ID          string `json:"id"`
	Snapshot    string `json:"snapshot,omitempty"`
	Number      uint64 `json:"snapshotId,omitempty"`
	Provisioned int64  `json:"provisionedBytes"`
	Used        int64  `json:"usedBytes"` // changed since the version before

	Saved int64 `json:"savedBytes,omitempty"` // Compression saves so much of all states together. Only the current one has it.

	Locked      int64     `json:"lockedBytes,omitempty"` // Its lock holds at most so much more than earlier versions' locks.
	LockedUntil time.Time `json:"lockedUntil,omitzero"`
}

func (a *App) volumeUsage(k kind) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "du [NAME[@VERSION]]...",
		Aliases: []string{"disk-usage"},
		Short:   "Show the space used by volumes and their versions",
		Long: `Show the space used by volumes and their versions. Each version, and the current
state, counts the data that changed since the previous version. LOCKED is what
a version's lock holds beyond the locks of earlier versions. SAVED is what
compression saves of the current state and all versions together.`,
		Example: "  atoll volume du\n  atoll volume du disk1",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
				var all []Usage
				specs, err := specsOrAll(ctx, c, k, args)
				if err != nil {
					return err
				}
				for _, s := range specs {
					u, err := VolumeUsage(ctx, c, s)
					if err != nil {
						return DidYouMean(ctx, c, s.String(), err)
					}
					all = append(all, u...)
				}
				if err := a.printUsage(all); err != nil || len(args) > 0 {
					return err
				}
				st, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
				if err == nil {
					a.hintKept(st.Kept)
				}
				return err
			})
		},
	}
	return cmd
}

// specsOrAll reads the arguments; none means all media of the kind.
func specsOrAll(ctx context.Context, c *api.Client, k kind, args []string) ([]Spec, error) {
	var out []Spec
	for _, arg := range args {
		s, err := ParseSpec(arg)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	if len(args) > 0 {
		return out, nil
	}
	vols, err := listMedia(ctx, c, k.listed())
	for _, v := range vols {
		out = append(out, Spec{Name: v.Name})
	}
	return out, err
}

// VolumeUsage reckons what a volume takes, or one of its versions.
func VolumeUsage(ctx context.Context, c *api.Client, s Spec) ([]Usage, error) {
	m := Image{C: c, Name: s.Name}
	vol, err := m.Volume(ctx)
	if err != nil {
		return nil, err
	}
	whole := s.Version == "" || s.Version == versionCur
	r, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: s.Name, Changed: whole})
	if err != nil {
		return nil, err
	}
	r.Versions = visible(r.Versions)
	var only *atollv1.Version
	if !whole {
		if only = FindSnap(r, s.Version); only == nil {
			return nil, fmt.Errorf("version %q of volume %q: %w", s.Version, s.Name, atoll.ErrNotExist)
		}
	}
	var out []Usage
	before, sinceLock := "", int64(0)
	for _, v := range r.Versions {
		number := strconv.FormatUint(v.Number, 10)
		if only == nil || only == v {
			used := v.GetChangedBytes()
			if v.ChangedBytes == nil { // The server counts only for a whole medium.
				used, err = changedBytes(ctx, c, &atollv1.DiffRequest{Name: s.Name + "@" + number, From: before, AnyKind: true})
			}
			if err != nil {
				return nil, err
			}
			u := Usage{Name: vol.Name, ID: vol.Id, Snapshot: versionName(v), Number: v.Number, Provisioned: ExactSize(v.Properties, v.SizeBytes), Used: used}
			if sinceLock += used; only != nil {
				sinceLock = v.UsedBytes
			}
			if v.LockedUntil != nil {
				u.Locked, u.LockedUntil, sinceLock = min(sinceLock, v.UsedBytes), v.LockedUntil.AsTime(), 0
			}
			out = append(out, u)
		}
		before = number
	}
	if only != nil {
		return out, nil
	}
	used, err := changedBytes(ctx, c, &atollv1.DiffRequest{Name: s.Name, From: before, AnyKind: true})
	return append(out, Usage{Name: vol.Name, ID: vol.Id, Provisioned: ExactSize(vol.Properties, vol.SizeBytes), Used: used, Saved: vol.Compression.GetSavedBytes()}), err
}

// changedBytes counts the data of a diff.
func changedBytes(ctx context.Context, c *api.Client, req *atollv1.DiffRequest) (n int64, err error) {
	err = Diff(ctx, c, req, func(e *atollv1.Extent) bool {
		if !e.Zero {
			n += e.Length
		}
		return true
	})
	return n, err
}

func (a *App) printUsage(all []Usage) error {
	switch a.Output {
	case "json":
		return a.Plain(map[string][]Usage{"images": all})
	case "jsonl":
		for _, u := range all {
			if err := a.Plain(u); err != nil {
				return err
			}
		}
		return nil
	}
	var provisioned, used, locked int64
	rows := make([][]string, 0, len(all)+1)
	for _, u := range all {
		name := u.Name
		if u.Number != 0 {
			name += "@" + u.Snapshot
		} else {
			provisioned += u.Provisioned
		}
		used, locked = used+u.Used, locked+u.Locked
		row := []string{name, a.sizeIf(u.Provisioned), a.Size(u.Used), "-", "-"}
		if !u.LockedUntil.IsZero() {
			row[3], row[4] = a.Size(u.Locked), lockEnd(u.LockedUntil)
		}
		rows = append(rows, row)
	}
	if len(all) > 1 {
		rows = append(rows, []string{"<TOTAL>", a.sizeIf(provisioned), a.Size(used), a.Size(locked), ""})
	}
	headers := []string{"NAME", ">PROVISIONED", ">USED", ">LOCKED", "UNTIL"}
	if !slices.ContainsFunc(all, func(u Usage) bool { return !u.LockedUntil.IsZero() }) {
		headers = headers[:3]
	}
	for i := range rows {
		rows[i] = rows[i][:len(headers)]
	}
	a.Table(a.withSavedColumn(all, headers, rows), rows)
	return nil
}

func (a *App) volumeSparsify() *cobra.Command {
	var t TransferFlags
	cmd := &cobra.Command{
		Use:   "sparsify NAME",
		Short: "Free the space of blocks that hold only zeros",
		Long: `Read a volume and free the space of every 4 KiB block that holds only zeros. The
operation is atomic: if the volume is written meanwhile, nothing changes and the
command fails. Retry when the volume is idle.`,
		Example: "  atoll volume sparsify disk1",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := volumeName(args[0])
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				p := a.NewProgress(name, 0)
				freed, err := Sparsify(ctx, &Image{C: c, Name: name, Conns: t.Conns}, t.Concurrency, p.Reach)
				p.End(err)
				if errors.Is(err, atoll.ErrConflict) {
					err = api.WithHint(err, "the volume was written meanwhile; retry when it is idle")
				}
				if err != nil {
					return DidYouMean(ctx, c, name, err)
				}
				if a.Output != "table" {
					return a.Plain(map[string]int64{"freedBytes": freed})
				}
				fmt.Fprintf(a.Out, "%s: %s freed\n", name, a.Size(freed))
				return nil
			})
		},
	}
	t.add(cmd)
	return cmd
}

// sparsifyPiece is how much is read at once.
const sparsifyPiece = 1 << 20

// Sparsify makes holes of zeros in a private successor of the head, which then
// takes its place.
func Sparsify(ctx context.Context, m *Image, concurrency int, progress func(done, total int64)) (freed int64, err error) {
	stage, err := Target{m}.Begin(ctx, "", true)
	if err != nil {
		return 0, err
	}
	s, ok := stage.(*diffStage)
	if !ok {
		return 0, errors.Join(fmt.Errorf("sparsify %s: %w", m.Name, atoll.ErrUnsupported), stage.Abort(ctx))
	}
	freed, err = punchZeros(ctx, s, concurrency, progress)
	if err == nil && freed > 0 {
		err = s.Commit(ctx, nil)
	}
	if err != nil || freed == 0 {
		ctx, cancel := context.WithTimeout(context.Background(), cleanTime)
		defer cancel()
		return 0, errors.Join(err, s.Abort(ctx))
	}
	return freed, nil
}

// punchZeros makes holes of the zeros in a stage, with so many reads in flight.
func punchZeros(ctx context.Context, s *diffStage, concurrency int, progress func(done, total int64)) (int64, error) {
	var freed atomic.Int64
	pieces, ctx := errgroup.WithContext(ctx)
	pieces.SetLimit(max(concurrency, 1))
	size := s.disk.Size()
	for off := int64(0); off < size; {
		n, data := int64(0), false
		err := s.disk.Holes(ctx, off, min(1<<30, size-off), func(m int64, hole bool) bool {
			n, data = min(m, size-off), !hole
			return false
		})
		if err == nil && n <= 0 {
			err = fmt.Errorf("list holes at %d: no response: %w", off, atoll.ErrInvalid)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, cmp.Or(pieces.Wait(), err)
		}
		if at := off; data {
			n = min(n, sparsifyPiece)
			pieces.Go(func() error { return punch(ctx, s, at, n, &freed) })
		}
		off += n
		progress(off, size)
	}
	err := pieces.Wait()
	return freed.Load(), err
}

// punch makes holes of the blocks of zeros among length bytes at off.
func punch(ctx context.Context, s *diffStage, off, length int64, freed *atomic.Int64) error {
	buf := host.Alloc(sparsifyPiece)
	defer buf.Release()
	b := buf.Bytes()[:length]
	if err := s.disk.ReadAt(ctx, b, off); err != nil {
		return err
	}
	start := -1 // of a run of zeros
	for i := 0; i <= len(b); i += atoll.BlockSize {
		zero := i < len(b) && host.AllZero(b[i:min(i+atoll.BlockSize, len(b))])
		if zero && start < 0 {
			start = i
		}
		if !zero && start >= 0 {
			n := int64(min(i, len(b)) - start)
			if err := s.disk.Zero(ctx, off+int64(start), n); err != nil {
				return err
			}
			freed.Add(n)
			start = -1
		}
	}
	return nil
}
