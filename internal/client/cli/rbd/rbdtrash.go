package rbd

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
)

func (r *rbdCall) trashMove() error {
	s, err := r.image(snapNone)
	if err != nil {
		return err
	}
	req := &atollv1.MoveToTrashRequest{Name: s.Name}
	if r.has("expires-at") {
		t, err := cli.ParseExpiry(r.option("expires-at"), time.Now())
		if err != nil {
			return rbdInvalid("the argument for option '--expires-at' is invalid")
		}
		req.Expires = timestamppb.New(t)
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Trash.MoveToTrash(ctx, req)
		return fail("deferred delete error", err)
	})
}

// poolDir is the directory that a verb about a whole pool means.
func (r *rbdCall) poolDir() string {
	return rbdDir(r.pool())
}

func (r *rbdCall) trashList() error {
	dir := r.poolDir()
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		all, err := cli.ListTrash(ctx, c)
		if err != nil {
			return fail("listing trash failed", err)
		}
		out := list{of: "trash"}
		var rows [][]string
		for _, e := range all {
			if d, _, _ := cutLast(e.Path); d != dir {
				continue
			}
			name, removed := baseName(e.Path), rbdTime(e.Removed.AsTime())
			rec := record{{"id", e.Id}, {"name", name}}
			if r.has("long") {
				rec = append(rec, field{"source", "USER"}, field{"deleted_at", removed}, field{"status", trashStatus(e)})
			}
			out.items = append(out.items, rec)
			rows = append(rows, []string{e.Id, name, "USER", removed, trashStatus(e), ""})
		}
		switch {
		case r.structured():
			return r.emit("trash", out)
		case r.has("long") && len(rows) > 0:
			textTable(r.Out, []string{"ID", "NAME", "SOURCE", "DELETED_AT", "STATUS", "PARENT"}, rows)
		case !r.has("long"):
			for _, row := range rows {
				fmt.Fprintln(r.Out, row[0]+" "+row[1])
			}
		}
		return nil
	})
}

func trashStatus(e *atollv1.TrashEntry) string {
	switch {
	case e.Expires == nil:
		return ""
	case e.Expires.AsTime().Before(time.Now()):
		return "expired at " + rbdTime(e.Expires.AsTime())
	}
	return "protected until " + rbdTime(e.Expires.AsTime())
}

// trashed reads which entry of the trash is meant; pool and namespace before an
// id mean nothing.
func (r *rbdCall) trashed(fn func(ctx context.Context, c *api.Client, e *atollv1.TrashEntry) error) error {
	id := r.option("image-id")
	if id == "" {
		id = baseName(r.take())
	}
	if id == "" {
		return rbdInvalid("image id was not specified")
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		e, err := cli.FindTrash(ctx, c, id)
		if err != nil {
			return fail("error opening image with id "+id, err)
		}
		return fn(ctx, c, e)
	})
}

func (r *rbdCall) trashRestore() error {
	as := r.option("image")
	delete(r.opts, "image")
	return r.trashed(func(ctx context.Context, c *api.Client, e *atollv1.TrashEntry) error {
		req := &atollv1.RestoreTrashRequest{Id: e.Id}
		if as != "" {
			dir, _, _ := cutLast(e.Path)
			req.NewPath = rbdPath(dir, as)
		}
		_, err := c.Trash.RestoreTrash(api.Confirmed(ctx), req)
		return fail("restore error", err)
	})
}

func (r *rbdCall) trashRemove() error {
	return r.trashed(func(ctx context.Context, c *api.Client, e *atollv1.TrashEntry) error {
		p := r.percent("Removing image")
		if e.Expires != nil && e.Expires.AsTime().After(time.Now()) && !r.has("force") {
			fmt.Fprintf(r.Err, "Deferment time has not expired, please use --force if you really want to remove the image\n")
			return finish(p, "remove error", syscall.EPERM)
		}
		_, err := c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: e.Id})
		return finish(p, "remove error", err)
	})
}

func (r *rbdCall) trashPurge() error {
	if r.has("threshold") {
		return unsupported(`nothing purges by free space; "atoll trash purge --all" empties the trash`)(r)
	}
	before := time.Now()
	if r.has("expired-before") {
		t, err := cli.ParseExpiry(r.option("expired-before"), before)
		if err != nil {
			return rbdInvalid("the argument for option '--expired-before' is invalid")
		}
		before = t
	}
	dir := r.poolDir()
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		all, err := cli.ListTrash(ctx, c)
		p := r.percent("Removing images")
		for _, e := range all {
			d, _, _ := cutLast(e.Path)
			if err != nil || d != dir || e.Expires == nil || e.Expires.AsTime().After(before) {
				continue
			}
			_, err = c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: e.Id})
		}
		return finish(p, "purge failed", err)
	})
}

// namespaceDir reads which namespace is meant.
func (r *rbdCall) namespaceDir() (string, error) {
	if len(r.args) > 0 {
		if _, err := rbdSpec(r.args[0]); err != nil {
			return "", err
		}
		if !strings.Contains(r.args[0], "/") && !r.has("namespace") { // one word names the namespace, not its pool
			r.opts["namespace"] = []string{r.take()}
		}
	}
	dir := r.poolDir()
	if dir == "" {
		return "", rbdInvalid("namespace name was not specified")
	}
	return dir, nil
}

func (r *rbdCall) namespaceCreate() error {
	dir, err := r.namespaceDir()
	if err != nil {
		return err
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: dir})
		return fail("failed to created namespace", err)
	})
}

func (r *rbdCall) namespaceRemove() error {
	dir, err := r.namespaceDir()
	if err != nil {
		return err
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: dir})
		return fail("failed to remove namespace", err)
	})
}

func (r *rbdCall) namespaceList() error {
	dir := r.poolDir()
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		entries, err := cli.ListTree(ctx, c, dir, false)
		if err != nil {
			return fail("failed to list namespaces", err)
		}
		out := list{of: "namespace"}
		var rows [][]string
		for _, e := range entries {
			if e.Kind == cli.KindDir {
				out.items = append(out.items, record{{"name", baseName(e.Path)}})
				rows = append(rows, []string{baseName(e.Path)})
			}
		}
		if r.structured() {
			return r.emit("namespaces", out)
		}
		if len(rows) > 0 {
			textTable(r.Out, []string{"NAME"}, rows)
		}
		return nil
	})
}

// poolInit makes the directory that a pool stands for.
func (r *rbdCall) poolInit() error {
	dir := r.poolDir()
	if dir == "" {
		return nil
	}
	return r.Call(r.cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: dir, Parents: true})
		return fail("failed to initialize pool", err)
	})
}
