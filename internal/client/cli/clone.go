package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/client/transfer"
)

func (a *App) volumeClone() *cobra.Command {
	var req atollv1.CloneVersionRequest
	var snap snapFlag
	cmd := &cobra.Command{
		Use:   "clone NAME[@VERSION] NEW",
		Short: "Create a volume from a version of another",
		Long: `Create a copy-on-write clone of a version. It is ready immediately and copies no
data. If you name no version, one is taken of the current state. The version
need not be protected, and the parent can be deleted: shared data is kept as
long as the clone needs it.

"atoll volume flatten" makes a clone independent of its parent.`,
		Example: "  atoll volume clone disk1@monday rescue\n  atoll volume clone disk1 try-out",
		Args:    exactArgs(2, "NAME[@VERSION] and the new name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.spec(args[0])
			if err != nil {
				return err
			}
			req.Source, req.Name = s.String(), volumeName(args[1])
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				v, err := CloneVersion(ctx, c, &req)
				if err == nil {
					v, err = (&Image{C: c, Name: req.Name}).Volume(ctx)
				}
				if err != nil {
					return DidYouMean(ctx, c, s.String(), err)
				}
				return a.Show(v, func() {
					fmt.Fprintf(a.Out, "%s: clone of %s", v.Name, cmp.Or(v.Parent, s.String()))
					if v.SizeBytes > 0 {
						fmt.Fprintf(a.Out, ", %s%s", a.Size(v.SizeBytes), a.address(v))
					}
					fmt.Fprintln(a.Out)
				})
			})
		},
	}
	snap.add(cmd)
	cmd.Flags().StringVar(&req.Cache, "cache", "", "cache mode of a volume, as in volume create")
	cmd.Flags().StringVar(&req.Owner, "owner", "", "owner of the clone (default: you)")
	return cmd
}

// CloneVersion clones, and takes along the layout that rbd's images have.
func CloneVersion(ctx context.Context, c *api.Client, req *atollv1.CloneVersionRequest) (*atollv1.Volume, error) {
	s, err := ParseSpec(req.Source)
	if err != nil {
		return nil, err
	}
	m := Image{C: c, Name: s.Name}
	vol, err := m.Volume(ctx)
	if err != nil {
		return nil, err
	}
	props := map[string]string{}
	for _, key := range []string{PropSize, propOrder, PropFeatures, propStripeUnit, propStripeCount} {
		if value := vol.Properties[key]; value != "" {
			props[key] = value
		}
	}
	if s.Version != "" && s.Version != versionCur {
		r, err := m.List(ctx)
		if err != nil {
			return nil, err
		}
		v := findVersion(r, s.Version)
		if v != nil && v.Properties[PropSize] != "" {
			props[PropSize] = v.Properties[PropSize]
		}
	}
	for key, value := range req.Properties {
		props[key] = value
	}
	r, err := c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{
		Source: req.Source, Name: req.Name, Owner: req.Owner, Cache: req.Cache, Properties: props})
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (a *App) volumeFlatten() *cobra.Command {
	var background bool
	cmd := &cobra.Command{
		Use:   "flatten NAME",
		Short: "Make a clone independent of its parent",
		Long: `Copy the data that a clone shares with its parent, so that it no longer depends
on the parent. It is rarely needed: clones of any depth are as fast as their
parents, and parents can be deleted.`,
		Example: "  atoll volume flatten rescue\n  atoll volume flatten rescue --background; atoll task ls",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := volumeName(args[0])
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: name})
				if err != nil {
					return DidYouMean(ctx, c, name, err)
				}
				task := r
				if !background {
					p := a.NewProgress(name, task.Total)
					task, err = WaitTask(ctx, c, task, p.Add)
					p.End(err)
					if err != nil {
						return err
					}
				}
				return a.Show(task, func() {
					if background {
						fmt.Fprintf(a.Out, "task %s: %s\n", task.Id, task.What)
						return
					}
					fmt.Fprintf(a.Out, "%s is independent\n", name)
				})
			})
		},
	}
	cmd.Flags().BoolVar(&background, "background", false, "start the task and return immediately")
	return cmd
}

// States of a task.
const (
	taskRunning   = "running"
	taskFailed    = "failed"
	taskCancelled = "cancelled"
)

// WaitTask waits until a task ends and tells add of what it has done.
func WaitTask(ctx context.Context, c *api.Client, t *atollv1.Task, add func(int64)) (*atollv1.Task, error) {
	told := int64(0)
	for {
		add(t.Done - told)
		told = t.Done
		switch t.State {
		case taskRunning, "":
		case taskFailed:
			return t, fmt.Errorf("%s: %s: %w", t.What, t.Error, atoll.ErrIO)
		case taskCancelled:
			return t, fmt.Errorf("%s: canceled: %w", t.What, atoll.ErrConflict)
		default:
			return t, nil
		}
		if err := retry.Sleep(ctx, 100*time.Millisecond); err != nil {
			return t, err
		}
		r, err := c.Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: t.Id})
		if err != nil {
			return t, err
		}
		t = r
	}
}

func (a *App) volumeChildren() *cobra.Command {
	var deep bool
	var snap snapFlag
	cmd := &cobra.Command{
		Use:     "children NAME[@VERSION]",
		Short:   "List the clones of a volume or of a version",
		Example: "  atoll volume children disk1 --descendants",
		Args:    exactArgs(1, "NAME or NAME@VERSION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.spec(args[0])
			if err != nil {
				return err
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: s.String(), Descendants: deep})
				if err != nil {
					return DidYouMean(ctx, c, s.String(), err)
				}
				return client.ShowList(&a.App, r, r.Children, func() {
					rows := make([][]string, 0, len(r.Children))
					for _, ch := range r.Children {
						state := ""
						if ch.Trashed {
							state = "in the trash"
						}
						rows = append(rows, []string{ch.Name, ch.Parent, state})
					}
					if len(rows) == 0 {
						a.Hint("no clones")
						return
					}
					a.Table([]string{"NAME", "OF", "STATE"}, rows)
				})
			})
		},
	}
	snap.add(cmd)
	cmd.Flags().BoolVar(&deep, "descendants", false, "include clones of clones")
	return cmd
}

func (a *App) volumeRename() *cobra.Command {
	var replace bool
	cmd := &cobra.Command{
		Use:     "mv NAME[@VERSION] NEW",
		Short:   "Rename a volume or a version",
		Example: "  atoll volume mv disk1 archive/disk1\n  atoll volume mv disk1@3 before-upgrade",
		Args:    exactArgs(2, "a name and the new name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.rename(cmd, volumeName(args[0]), volumeName(args[1]), replace)
		},
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "if the new name exists, move that medium to the trash")
	return cmd
}

func (a *App) rename(cmd *cobra.Command, from, to string, replace bool) error {
	if namesVersion(from) {
		if replace {
			return client.Usagef("--replace applies to media, not to versions")
		}
		return a.renameVersion(cmd, from, to)
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: from, To: to, Replace: replace})
		if err != nil {
			return DidYouMean(ctx, c, from, err)
		}
		return a.Show(r, func() { fmt.Fprintf(a.Out, "renamed %s to %s\n", from, r.Path) })
	})
}

func (a *App) volumeCopy() *cobra.Command {
	var t TransferFlags
	var history bool
	var snap snapFlag
	var req atollv1.CreateVolumeRequest
	cmd := &cobra.Command{
		Use:     "cp NAME[@VERSION] NEW",
		Aliases: []string{"copy"},
		Short:   "Copy a volume, with --history including its versions",
		Long: `Copy a volume's data to a new, independent volume. The copy is a consistent
point-in-time image, even while the volume is in use. With --history it includes
all versions. For an instant copy-on-write copy, use "volume clone".`,
		Example: "  atoll volume cp disk1@monday disk2\n  atoll volume cp disk1 archive/disk1 --history",
		Args:    exactArgs(2, "NAME[@VERSION] and the new name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.spec(args[0])
			if err != nil {
				return err
			}
			if history && s.Version != "" {
				return client.Usagef("--history copies all versions; name the volume without one: %s", s.Name)
			}
			req.Name = volumeName(args[1])
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				p := a.NewProgress(s.Name, 0)
				res, err := CopyImage(ctx, c, s, &req, CopyOptions{history, t, p.Reach})
				p.End(err)
				if err != nil {
					return DidYouMean(ctx, c, s.String(), err)
				}
				v, err := (&Image{C: c, Name: req.Name}).Volume(ctx)
				if err != nil {
					return err
				}
				return a.Show(v, func() {
					fmt.Fprintf(a.Out, "%s: %s copied, %s of data%s%s\n", v.Name, a.Size(res.Bytes), a.Size(res.Data), withVersions(res.Versions), a.address(v))
				})
			})
		},
	}
	t.add(cmd)
	snap.add(cmd)
	cmd.Flags().BoolVar(&history, "history", false, "copy all versions too")
	addCreateFlags(cmd, &req)
	return cmd
}

func withVersions(n int) string {
	if n == 0 {
		return ""
	}
	return ", " + count(n, "version")
}

// CopyOptions are the options of CopyImage.
type CopyOptions struct {
	History  bool
	Flags    TransferFlags
	Progress func(done, total int64)
}

// CopyImage copies a volume through this process.
func CopyImage(ctx context.Context, c *api.Client, s Spec, req *atollv1.CreateVolumeRequest, o CopyOptions) (transfer.Result, error) {
	src := &Image{C: c, Name: s.Name, Conns: o.Flags.Conns}
	dst := &Maker{&Image{C: c, Name: req.Name, Conns: o.Flags.Conns}, req}
	from := transfer.Image(headOnly{src, s.Version})
	if o.History {
		from = upTo{headOnly{src, s.Version}}
	}
	r, w := io.Pipe()
	var res, in transfer.Result
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() (err error) {
		res, err = transfer.ExportImage(ctx, from, w, transfer.ExportOptions{Concurrency: o.Flags.Concurrency, Progress: o.Progress})
		return errors.Join(err, w.CloseWithError(err))
	})
	g.Go(func() (err error) {
		in, err = transfer.ImportImage(ctx, dst, r, transfer.ImportOptions{Concurrency: o.Flags.Concurrency})
		return errors.Join(err, r.CloseWithError(err))
	})
	err := g.Wait()
	res.Versions = in.Versions
	return res, err
}

// upTo shows an image with the history that it had at a version, which is its head.
type upTo struct{ headOnly }

// Versions implements transfer.Image.
func (u upTo) Versions(ctx context.Context) ([]transfer.Version, error) {
	all, err := u.Image.Versions(ctx)
	if i := slices.IndexFunc(all, func(v transfer.Version) bool { return v.Name == u.version }); i >= 0 {
		all = all[:i+1]
	}
	return all, err
}

// ChangeLayout is Properties for a clone or copy of a volume with the given properties. It
// also records default values, in whose place those of the source would be inherited.
func (o *ImportOptions) ChangeLayout(source map[string]string) {
	if o.Layout == nil {
		return
	}
	h := Header(source)
	o.Layout(&h)
	o.Req.Properties = map[string]string{
		propOrder: fmt.Sprint(h.Order), PropFeatures: fmt.Sprint(h.Features),
		propStripeUnit: fmt.Sprint(h.StripeUnit), propStripeCount: fmt.Sprint(h.StripeCount),
	}
}
