package rbd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
)

func (r *rbdCall) snapCreate() error {
	return r.with(snapMust, func(ctx context.Context, c *api.Client, s cli.Spec, _ *cli.Image, _ *atollv1.Volume) error {
		req := &atollv1.CreateVersionRequest{Media: []string{s.Name}, Name: cli.KeptName(s.Version)}
		p := r.percent("Creating snap")
		_, err := c.Versions.CreateVersion(ctx, req)
		return finish(p, "failed to create snapshot", err)
	})
}

func (r *rbdCall) snapList() error {
	return r.with(snapNone, func(ctx context.Context, _ *api.Client, _ cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		resp, err := m.List(ctx)
		if err != nil {
			return fail("failed to list snapshots", err)
		}
		out := list{of: "snapshot"}
		var rows [][]string
		for _, v := range resp.Versions {
			size := cli.ExactSize(v.Properties, v.SizeBytes)
			rec := record{{"id", v.Number}, {"name", cli.SnapName(v)}, {"size", size},
				{"protected", strconv.FormatBool(v.Protected)}, {"timestamp", rbdTime(v.Time.AsTime())}}
			rec.add(r.has("all"), "namespace", record{{"type", "user"}})
			out.items = append(out.items, rec)
			row := []string{strconv.FormatUint(v.Number, 10), cli.SnapName(v), rbdSize(size), rbdYes(v.Protected), rbdTime(v.Time.AsTime())}
			if r.has("all") {
				row = append(row, "user")
			}
			rows = append(rows, row)
		}
		headers := []string{">SNAPID", "NAME", ">SIZE", "PROTECTED", "TIMESTAMP"}
		if r.has("all") {
			headers = append(headers, "NAMESPACE")
		}
		switch {
		case r.structured():
			return r.emit("snapshots", out)
		case len(rows) > 0:
			textTable(r.Out, headers, rows)
		}
		return nil
	})
}

func (r *rbdCall) snapRemove() error {
	return r.with(snapMust, func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		p := r.percent("Removing snap")
		v, err := r.snapshot(ctx, m, s)
		if err == nil && r.has("force") {
			err = releaseSnapshot(ctx, c, cli.Numbered(s.Name, v), v)
		}
		switch {
		case errors.Is(err, errNoSnap):
			err = fmt.Errorf("version %q: %w", s.Version, atoll.ErrNotExist)
		case err != nil:
		case v.Protected:
			err = &rbdFailure{int(syscall.EBUSY), fmt.Sprintf("snapshot '%s' is protected from removal.", cli.SnapName(v))}
		default:
			_, err = c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: cli.Numbered(s.Name, v)})
		}
		return finish(p, "failed to remove snapshot", err)
	})
}

// releaseSnapshot flattens the clones of a snapshot, but for those in the trash, and
// unprotects it.
func releaseSnapshot(ctx context.Context, c *api.Client, name string, v *atollv1.Version) error {
	resp, err := c.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: name})
	if err != nil {
		return err
	}
	for _, child := range resp.Children {
		if child.Trashed {
			continue
		}
		task, err := c.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: child.Name})
		if err == nil {
			_, err = cli.WaitTask(ctx, c, task, func(int64) {})
		}
		if err != nil {
			return err
		}
	}
	if v.Protected {
		v.Protected = false
		_, err = c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: name, Protected: &v.Protected})
	}
	return err
}

func (r *rbdCall) snapPurge() error {
	return r.with(snapNone, func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		resp, err := m.List(ctx)
		if err != nil {
			return fail("failed to list snapshots", err)
		}
		p := r.percent("Removing all snapshots")
		var kept []string
		for i, v := range resp.Versions {
			if v.Protected {
				kept = append(kept, "'"+cli.SnapName(v)+"'")
				continue
			}
			_, err := c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: cli.Numbered(s.Name, v)})
			if err != nil {
				return finish(p, "removing snaps failed", err)
			}
			p.Update(int64(i+1), int64(len(resp.Versions)))
		}
		if len(kept) > 0 {
			verb := map[bool]string{true: "is", false: "are"}[len(kept) == 1]
			fmt.Fprintf(r.Out, "rbd: error removing snapshot(s) %s, which %s protected - these must be unprotected with `rbd snap unprotect`.\n", strings.Join(kept, ", "), verb)
			p.Finish(atoll.ErrBusy)
			return nil
		}
		if len(resp.Versions) > 0 {
			p.Finish(nil)
		}
		return nil
	})
}

func (r *rbdCall) snapProtect() error   { return r.protect(true) }
func (r *rbdCall) snapUnprotect() error { return r.protect(false) }

func (r *rbdCall) protect(yes bool) error {
	what, already := "protecting snap failed", syscall.EBUSY
	if !yes {
		what, already = "unprotecting snap failed", syscall.EINVAL
	}
	return r.with(snapMust, func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, _ *atollv1.Volume) error {
		v, err := snapOf(ctx, m, s.Version)
		switch {
		case errors.Is(err, errNoSnap):
			err = syscall.ENOENT
		case err != nil:
		case v.Protected == yes && !v.OnlyLocked: // A locked version is listed as protected in any case.
			err = already
		default:
			_, err = c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: cli.Numbered(s.Name, v), Protected: &yes})
		}
		return fail(what, err)
	})
}

func (r *rbdCall) snapRename() error {
	from, err := r.image(snapMust)
	if err != nil {
		return err
	}
	if r.option("dest") == "" && len(r.args) == 0 {
		r.opts["dest"] = []string{from.Name}
	}
	to, err := r.dest(snapMust)
	if err != nil {
		return err
	}
	if baseName(to.Name) != baseName(from.Name) {
		return rbdInvalid("source and destination image name must be the same")
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		m, _, err := r.open(ctx, c, from)
		if err != nil {
			return err
		}
		v, err := snapOf(ctx, m, from.Version)
		if err == nil {
			name := cli.KeptName(to.Version)
			_, err = c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: cli.Numbered(from.Name, v), NewName: &name})
		} else if errors.Is(err, errNoSnap) {
			err = syscall.ENOENT
		}
		return fail("renaming snap failed", err)
	})
}

func (r *rbdCall) snapRollback() error {
	return r.with(snapMust, func(ctx context.Context, c *api.Client, s cli.Spec, m *cli.Image, vol *atollv1.Volume) error {
		p := r.percent("Rolling back to snapshot")
		v, err := snapOf(ctx, m, s.Version)
		if errors.Is(err, errNoSnap) {
			err = syscall.ENOENT
		}
		if err == nil {
			_, err = c.Versions.RestoreVersion(api.Confirmed(ctx), &atollv1.RestoreVersionRequest{Name: cli.Numbered(s.Name, v)})
		}
		if err == nil {
			err = cli.KeepSize(ctx, c, s.Name, vol.Properties, cli.ExactSize(v.Properties, v.SizeBytes))
		}
		return finish(p, "rollback failed", err)
	})
}
