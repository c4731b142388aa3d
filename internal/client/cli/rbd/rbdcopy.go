package rbd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
)

// cutLast splits a path at its last slash.
func cutLast(path string) (dir, name string, ok bool) {
	i := strings.LastIndexByte(path, '/')
	if i < 0 {
		return "", path, false
	}
	return path[:i], path[i+1:], true
}

// fromTo reads the two images of a command.
func (r *rbdCall) fromTo(rule int) (from, to cli.Spec, err error) {
	if from, err = r.image(rule); err == nil {
		to, err = r.dest(snapNone)
	}
	return from, to, err
}

// fromNew is fromTo for a command that makes the second image.
func (r *rbdCall) fromNew(rule int) (from, to cli.Spec, o *cli.ImportOptions, err error) {
	if from, to, err = r.fromTo(rule); err == nil {
		o, err = r.newImage(to)
	}
	return from, to, o, err
}

func (r *rbdCall) rename() error {
	from, err := r.image(snapNone)
	if err != nil {
		return err
	}
	if pool, namespace, _ := rbdPlace(from.Name); !r.has("dest-pool") { // it stays where it is, unless told otherwise
		r.opts["dest-pool"] = []string{pool}
		if !r.has("dest-namespace") && !strings.Contains(r.option("dest")+strings.Join(r.args, ""), "/") {
			r.opts["dest-namespace"] = []string{namespace}
		}
		r.inherit("dest-namespace", "namespace")
	}
	to, err := r.dest(snapNone)
	if err != nil {
		return err
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: from.Name, To: to.Name})
		return fail("rename error", err)
	})
}

func (r *rbdCall) clone() error {
	from, to, o, err := r.fromNew(snapMust)
	if err != nil {
		return err
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		m, source, err := r.open(ctx, c, from)
		if err != nil {
			return err
		}
		o.ChangeLayout(source.Properties)
		v, err := snapOf(ctx, m, from.Version)
		if err == nil {
			_, err = cli.CloneVersion(ctx, c, &atollv1.CloneVersionRequest{Source: cli.Numbered(from.Name, v), Name: to.Name, Properties: o.Req.Properties})
		}
		return fail("clone error", err)
	})
}

func (r *rbdCall) children() error {
	return r.with(snapMay, func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		source := s.Name
		if v, err := r.snapshot(ctx, m, s); err != nil {
			return err
		} else if v != nil {
			source = cli.Numbered(s.Name, v)
		}
		resp, err := c.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: source, Descendants: r.has("descendants")})
		if err != nil {
			return fail("listing children failed", err)
		}
		out := list{of: "child"}
		for _, ch := range resp.Children {
			if ch.Trashed && !r.has("all") {
				continue
			}
			pool, namespace, image := rbdPlace(ch.Name)
			rec := record{{"pool", pool}, {"pool_namespace", namespace}, {"image", image}}
			rec.add(r.has("all"), "id", ch.Id)
			rec.add(r.has("all"), "trash", ch.Trashed)
			if out.items = append(out.items, rec); !r.structured() {
				fmt.Fprintln(r.Out, rbdFull(ch.Name)+map[bool]string{true: " (trash " + ch.Id + ")"}[ch.Trashed])
			}
		}
		if r.structured() {
			return r.emit("children", out)
		}
		return nil
	})
}

func (r *rbdCall) flatten() error {
	return r.with(snapNone, func(ctx context.Context, c *api.Client, s cli.Spec, _ *cli.Image, v *atollv1.Volume) error {
		p := r.percent("Image flatten")
		if v.Parent == "" {
			return finish(p, "flatten error", rbdInvalid("flatten error: (22) Invalid argument\n  → image has no parent"))
		}
		resp, err := c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: s.Name})
		if err == nil {
			task, done := resp, int64(0)
			_, err = cli.WaitTask(ctx, c, task, func(n int64) {
				done += n
				p.Update(done, max(task.Total, done+1))
			})
		}
		return finish(p, "flatten error", err)
	})
}

func (r *rbdCall) copy() error { return r.copyImage(false) }

func (r *rbdCall) deepCopy() error { return r.copyImage(true) }

func (r *rbdCall) copyImage(history bool) error {
	from, to, o, err := r.fromNew(snapMay)
	if err != nil {
		return err
	}
	return r.Work(r.cmd.Context(), func(ctx context.Context, c *api.Client) error {
		m, source, err := r.open(ctx, c, from)
		if err != nil {
			return err
		}
		o.ChangeLayout(source.Properties)
		if from.Version != "" {
			v, err := snapOf(ctx, m, from.Version)
			if err != nil {
				return err
			}
			from.Version = cli.SnapName(v)
		}
		text, what := "Image copy", "copy failed"
		if history {
			text, what = "Image deep copy", "deep copy failed"
		}
		p := r.percent(text)
		if _, err = (&cli.Image{C: c, Name: to.Name}).Volume(ctx); err == nil {
			err = fmt.Errorf("volume %q: %w", to.Name, atoll.ErrExist)
		} else if errors.Is(err, atoll.ErrNotExist) {
			_, err = cli.CopyImage(ctx, c, from, &o.Req, cli.CopyOptions{History: history, Flags: r.flags(), Progress: p.Update})
		}
		return finish(p, what, err)
	})
}

func (r *rbdCall) sparsify() error {
	return r.with(snapNone, func(ctx context.Context, _ *api.Client, _ cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		p := r.percent("Image sparsify")
		_, err := cli.Sparsify(ctx, m, r.flags().Concurrency, p.Update)
		return finish(p, "sparsify error", err)
	})
}
