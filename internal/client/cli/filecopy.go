package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// copyCommand is "atoll cp".
func (a *App) copyCommand() *cobra.Command {
	var o files.CopyOptions
	var recursive, allowHoles bool
	cmd := &cobra.Command{
		Use:   "cp FROM... TO",
		Short: "Copy files to and from file systems",
		Long: `Copy files and directories between this machine and Atoll file systems, or
between file systems. A path in a file system is NAME[@VERSION]:/PATH; "-" is
standard input or output. Times, permissions and symbolic links are preserved.
In copies to or from this machine, hard links become separate files, and
sockets, pipes and devices are skipped.

A file is copied into TO if that is a directory. A directory is copied as TO, or
into TO if that ends in a slash. Repeat an interrupted command to resume it:
files with the same time and content are skipped, and only the missing part of a
large file is sent. Every chunk is verified by checksum on arrival.

With --allow-holes the copy goes on past files that fail, and lists them. A
damaged file is downloaded as NAME.atoll-damaged, with zeros for what is lost.`,
		Example: `  atoll cp ~/pics photos:/2024
  atoll cp 'photos@monday:/2024/*.jpg' .
  tar c src | atoll cp - backups:/src.tar`,
		GroupID: "use",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 2 {
				return client.Usagef("want a source and a destination, such as: atoll cp notes.txt photos:/")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if !recursive {
				return client.Usagef("--recursive=false: directories are always copied recursively")
			}
			return a.copyFiles(cmd, args[:len(args)-1], args[len(args)-1], o, allowHoles)
		},
		ValidArgsFunction: a.completeArgs,
	}
	f := cmd.Flags()
	f.IntVar(&o.Workers, "concurrency", 8, "number of concurrent requests")
	f.BoolVar(&o.All, "all", false, "also copy files that exist with the same time and content")
	f.BoolVar(&o.Quick, "quick", false, "skip files of the same size and time without comparing their content")
	f.BoolVar(&o.Verify, "verify", false, "read everything back and compare checksums")
	addAllowHoles(cmd, &allowHoles)
	f.BoolVarP(&o.Owners, "archive", "a", false, "preserve owners and groups")
	f.BoolVarP(&recursive, "recursive", "r", true, "no effect: directories are always copied recursively")
	_ = f.MarkHidden("recursive") // fails only for a flag that is not there
	return cmd
}

// copied is the result of "atoll cp".
type copied struct {
	Files   int64 `json:"files"`
	Same    int64 `json:"same"`
	Bytes   int64 `json:"bytes"`
	Resumed int64 `json:"resumed"`

	Lost []files.Loss `json:"lost,omitempty"`
}

func (a *App) copyFiles(cmd *cobra.Command, from []string, to string, o files.CopyOptions, allowHoles bool) error {
	if to == "-" && o.Verify {
		return client.Usagef("standard output cannot be read back; without --verify each chunk is still verified on arrival")
	}
	dst, remote := parseFileSpec(to)
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
		p := a.NewProgress("cp", 0)
		defer func() { p.End(err) }()
		o.Begin = func(_ string, size int64) { p.Total.Add(size) }
		o.Add = p.Add
		var warning sync.Mutex
		o.Skip = func(name string) {
			warning.Lock()
			defer warning.Unlock()
			fmt.Fprintf(a.Err, "%s is not a file, directory or link: skipped\n", client.Printable(name))
		}
		job := copyJob{a: a, c: c, o: o, many: len(from) > 1}
		if allowHoles {
			job.o.Lost = func(l files.Loss) {
				warning.Lock()
				defer warning.Unlock()
				job.sum.Lost = append(job.sum.Lost, l)
				a.printFileLoss(l)
			}
		}
		for _, src := range from {
			s, far := parseFileSpec(src)
			switch {
			case far && remote:
				err = job.within(ctx, s, dst)
			case far:
				err = job.download(ctx, s, to)
			case remote:
				err = job.upload(ctx, src, dst)
			default:
				err = client.Usagef("neither %q nor %q is in a file system; want NAME:/PATH for one of them", src, to)
			}
			if err != nil {
				return err
			}
		}
		p.Done()
		incomplete := exitWithHoles(len(job.sum.Lost) > 0)
		if to == "-" {
			return incomplete
		}
		if a.Output != "table" {
			return cmp.Or(a.Plain(job.sum), incomplete)
		}
		text := fmt.Sprintf("%s, %s", count(int(job.sum.Files), "file"), a.Size(job.sum.Bytes))
		if job.sum.Same > 0 {
			text += fmt.Sprintf("; %d already up to date", job.sum.Same)
		}
		if incomplete != nil {
			text += fmt.Sprintf("; %d lost or damaged", len(job.sum.Lost))
		}
		fmt.Fprintln(a.Out, text)
		return incomplete
	})
}

// copyJob is one run of "atoll cp".
type copyJob struct {
	a    *App
	c    *api.Client
	o    files.CopyOptions
	many bool // several sources: the target is a directory
	sum  copied
}

func (j *copyJob) add(r files.Copied) {
	j.sum.Files += r.Files
	j.sum.Same += r.Same
	j.sum.Bytes += r.Bytes
	j.sum.Resumed += r.Resumed
}

// place is the path of a copy of something called base.
func (j *copyJob) place(ctx context.Context, t *files.Tree, to fileSpec, base string, dir bool) (string, error) {
	if to.into || j.many {
		return path.Join(to.path, base), nil
	}
	if dir {
		return to.path, nil
	}
	e, err := t.Stat(ctx, to.path)
	if err == nil && e.Type == files.TypeDir {
		return path.Join(to.path, base), nil
	}
	if errors.Is(err, atoll.ErrNotExist) {
		err = nil
	}
	return to.path, err
}

func (j *copyJob) upload(ctx context.Context, from string, to fileSpec) error {
	t := files.At(j.c.Do, to.name)
	if _, err := t.Stat(ctx, ""); err != nil { // before anything is tried again and again
		return err
	}
	if from == "-" {
		if to.into {
			return client.Usagef("want a file name for standard input, such as %sname", to.String())
		}
		r, err := files.UploadFrom(ctx, j.a.In, t, to.path, j.o)
		j.add(r)
		return err
	}
	list := []string{from}
	if _, err := os.Lstat(from); err != nil && files.HasGlob(from) {
		if list, err = filepath.Glob(from); err != nil || len(list) == 0 {
			return fmt.Errorf("%s matches nothing: %w", from, atoll.ErrNotExist)
		}
		j.many = j.many || len(list) > 1
	}
	for _, src := range list {
		st, err := os.Stat(src)
		if err != nil {
			return localError(err, src)
		}
		at, err := j.place(ctx, t, to, baseOf(src), st.IsDir())
		if err != nil {
			return err
		}
		r, err := files.Upload(ctx, src, t, at, j.o)
		j.add(r)
		if err != nil {
			return err
		}
	}
	return nil
}

// baseOf is the last element of a local path; of "dir/." it is none.
func baseOf(p string) string {
	if strings.HasSuffix(p, "/.") || p == "." || p == ".." || strings.HasSuffix(p, "/..") {
		return ""
	}
	return filepath.Base(p)
}

func localError(err error, name string) error {
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%s: %w", name, atoll.ErrNotExist)
		if strings.Contains(name, ":") {
			err = api.WithHint(err, "a path in a file system is NAME:/PATH, with a slash")
		}
	}
	return err
}

func (j *copyJob) download(ctx context.Context, from fileSpec, to string) error {
	t := files.At(j.c.Do, from.name)
	found, err := t.Glob(ctx, from.path)
	if err != nil {
		return err
	}
	j.many = j.many || len(found) > 1
	for _, p := range found {
		e, err := t.Stat(ctx, p)
		if err != nil {
			return err
		}
		if to == "-" {
			if err := files.DownloadTo(ctx, t, p, j.a.Out, j.o); err != nil {
				return err
			}
			continue
		}
		at, st := to, os.FileInfo(nil)
		if st, err = os.Stat(to); err == nil && !st.IsDir() && j.many {
			return fmt.Errorf("%s is not a directory, and there is more than one source: %w", to, atoll.ErrInvalid)
		}
		inside := err == nil && st.IsDir() && e.Type != files.TypeDir
		if inside || j.many || strings.HasSuffix(to, "/") || to == "." {
			at = filepath.Join(to, path.Base("/"+p))
		}
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			return err
		}
		r, err := files.Download(ctx, t, p, at, j.o)
		j.add(r)
		if err != nil {
			return err
		}
	}
	return nil
}

// within copies from one file system to another, inside the server.
func (j *copyJob) within(ctx context.Context, from, to fileSpec) error {
	src, dst := files.At(j.c.Do, from.name), files.At(j.c.Do, to.name)
	found, err := src.Glob(ctx, from.path)
	if err != nil {
		return err
	}
	j.many = j.many || len(found) > 1
	for _, p := range found {
		e, err := src.Stat(ctx, p)
		if err != nil {
			return err
		}
		at, err := j.place(ctx, dst, to, strings.TrimPrefix(path.Base("/"+p), "/"), e.Type == files.TypeDir)
		if err != nil {
			return err
		}
		r, err := files.Within(ctx, src, p, dst, at, j.o)
		j.add(r)
		if err != nil {
			return err
		}
	}
	return nil
}
