package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// fileSpec is a path in a file system: NAME[@VERSION]:/PATH, perhaps behind "fs/".
type fileSpec struct {
	name string // NAME or NAME@VERSION
	path string // without a leading slash
	into bool   // it ended in a slash
}

// String returns the spec as users write it.
func (s fileSpec) String() string { return s.name + ":/" + s.path }

// parseFileSpec tells paths in file systems from local ones, which have no ":/" or begin
// with "/" or ".".
func parseFileSpec(arg string) (s fileSpec, ok bool) {
	if arg == "" || arg[0] == '/' || arg[0] == '.' || filepath.VolumeName(arg) != "" { // C:/ on Windows
		return s, false
	}
	name, p, found := strings.Cut(arg, ":/")
	if !found {
		if name, found = strings.CutSuffix(arg, ":"); !found {
			return s, false
		}
	}
	name = strings.TrimPrefix(name, kindFS.word+"/")
	return fileSpec{name, files.Clean(p), p == "" || strings.HasSuffix(p, "/")}, name != ""
}

// wantFile is parseFileSpec for commands that work on nothing else.
func wantFile(arg string) (fileSpec, error) {
	s, ok := parseFileSpec(arg)
	if !ok {
		return s, client.Usagef("%q: want a path in a file system, NAME[@VERSION]:/PATH, such as photos:/2024", arg)
	}
	return s, nil
}

// medium and version of the spec's name.
func (s fileSpec) parts() (medium, version string) {
	medium, version, _ = strings.Cut(s.name, "@")
	return medium, version
}

// listingFiles lets "fs ls" list the directories in file systems, too.
func (a *App) listingFiles(c *cobra.Command) *cobra.Command {
	c.Use, c.Short = "ls [NAME:/PATH]", "List file systems, or a directory in one"
	c.Example = "  atoll fs ls\n  atoll fs ls photos:/2024\n  atoll fs ls photos@monday:/ -r"
	var deep bool
	c.Flags().BoolVarP(&deep, "recursive", "r", false, "list subdirectories recursively")
	forPaths(c, func(cmd *cobra.Command, args []fileSpec) error { return a.listFiles(cmd, args, deep) })
	return c
}

// withPaths lets a verb for media work on the files in a file system, too. The argument tells which is meant.
func (a *App) withPaths(k kind, c *cobra.Command) {
	switch c.Name() {
	case "rm":
		c.Use, c.Short = "rm NAME[@VERSION]|NAME:/PATH...", "Move "+k.plural+" to the trash, or delete versions or files"
		c.Example += fmt.Sprintf("\n  %s rm photos:/old.jpg\n  %[1]s rm -r photos:/2019", k.command())
		var deep bool
		c.Flags().BoolVarP(&deep, "recursive", "r", false, "for paths: remove directories and their contents")
		forPaths(c, func(cmd *cobra.Command, args []fileSpec) error {
			if flagIsSet(cmd, "versions") {
				return client.Usagef("--versions takes the name of a file system, not a path")
			}
			return a.removeFiles(cmd, args, deep, flagIsSet(cmd, "dry-run"))
		})
	case "restore":
		c.Use, c.Short = "restore NAME@VERSION[:/PATH]", "Restore a "+k.name+", or files in it, to a version"
		c.Long += "\n\nWith a path, only that path is restored. A file replaces the current one. A\ndirectory gets back every entry that the version has; newer entries are kept.\nThe whole file system is first saved as a version here too."
		c.Example += fmt.Sprintf("\n  %s restore photos@monday:/2024/a.jpg", k.command())
		forPaths(c, a.restoreFiles)
	case "changes":
		c.Use += "[:/PATH]"
		c.Example += fmt.Sprintf("\n  %s changes photos@monday:/2024", k.command())
	case "du":
		c.Use = "du [NAME[@VERSION][:/PATH]]..."
		c.Long += "\n\nWith a path, show the space used by that file or directory tree."
		c.Example += fmt.Sprintf("\n  %s du photos:/\n  %[1]s du 'photos:/*'", k.command())
		forPaths(c, a.showFileUsage)
	case "quota":
		if k == kindFS { // its --user would hide the global flag
			a.withFileQuotas(c)
		}
	}
}

// forPaths lets a command do something else when its arguments are paths in file systems.
func forPaths(c *cobra.Command, run func(*cobra.Command, []fileSpec) error) {
	specs := func(args []string) (out []fileSpec) {
		for _, arg := range args {
			if s, ok := parseFileSpec(arg); ok {
				out = append(out, s)
			}
		}
		return out
	}
	check, media := c.Args, c.RunE
	c.Args = func(cmd *cobra.Command, args []string) error {
		switch n := len(specs(args)); {
		case n == 0:
			return check(cmd, args)
		case n < len(args):
			return client.Usagef("want file systems or paths in them, not both")
		}
		return nil
	}
	c.RunE = func(cmd *cobra.Command, args []string) error {
		if s := specs(args); len(s) > 0 {
			return run(cmd, s)
		}
		return media(cmd, args)
	}
}

// each calls fn for every path that the specs mean, patterns expanded.
func (a *App) eachFile(cmd *cobra.Command, specs []fileSpec, fn func(ctx context.Context, t *files.Tree, s fileSpec) error) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return eachMatch(ctx, c, specs, fn) })
}

// eachMatch is eachFile for a caller that has a client.
func eachMatch(ctx context.Context, c *api.Client, specs []fileSpec, fn func(ctx context.Context, t *files.Tree, s fileSpec) error) error {
	for _, s := range specs {
		t := files.At(c.Do, s.name)
		found, err := t.Glob(ctx, s.path)
		if err != nil {
			return err
		}
		for _, p := range found {
			s.path = p
			if err := fn(ctx, t, s); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *App) listFiles(cmd *cobra.Command, specs []fileSpec, deep bool) error {
	rows, list := [][]string{}, []files.Entry{}
	add := func(e files.Entry) error {
		if a.Output == "jsonl" {
			return a.Plain(e)
		}
		if a.Output == "json" {
			list = append(list, e)
			return nil
		}
		name, size := e.Path, a.Size(e.Size)
		switch e.Type {
		case files.TypeDir:
			name, size = name+"/", "-"
		case files.TypeSymlink:
			name += " -> " + e.Target
		}
		rows = append(rows, []string{e.FileMode().String(), fmt.Sprintf("%d:%d", e.UID, e.GID), size, shortTime(e.Time), name})
		return nil
	}
	err := a.eachFile(cmd, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
		e, err := t.Stat(ctx, s.path)
		if err != nil {
			return err
		}
		if e.Type != files.TypeDir {
			e.Path = s.path
			return add(e)
		}
		for e, err := range t.List(ctx, s.path, deep) {
			if err == nil && len(specs) > 1 {
				e.Path = path.Join(s.path, e.Path)
			}
			if err == nil {
				err = add(e)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case a.Output == "json":
		return a.Plain(list)
	case a.Output == "table" && len(rows) > 0:
		slices.SortFunc(rows, func(x, y []string) int { return strings.Compare(x[len(x)-1], y[len(y)-1]) })
		a.Table([]string{"MODE", "OWNER", ">SIZE", "CHANGED", "NAME"}, rows)
	case a.Output == "table":
		a.Hint("the directory is empty")
	}
	return nil
}

func (a *App) removeFiles(cmd *cobra.Command, specs []fileSpec, deep, dry bool) error {
	return a.eachFile(cmd, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
		if dry {
			return a.wouldRemove(ctx, t, s, deep)
		}
		err := t.Remove(ctx, s.path, deep)
		if err != nil && !deep {
			if e, serr := t.Stat(ctx, s.path); serr == nil && e.Type == files.TypeDir {
				return api.WithHint(err, "-r removes directories and their contents")
			}
		}
		return err
	})
}

// wouldRemove is the dry run of removing a path.
func (a *App) wouldRemove(ctx context.Context, t *files.Tree, s fileSpec, deep bool) error {
	e, err := t.Stat(ctx, s.path)
	if err != nil {
		return err
	}
	if e.Type == files.TypeDir && !deep {
		for _, err := range t.List(ctx, s.path, false) {
			return cmp.Or(err, api.WithHint(fmt.Errorf("%s is not empty: %w", s, atoll.ErrBusy), "-r removes directories and their contents"))
		}
	}
	if a.Output != "table" {
		e.Path = s.path
		return a.Plain(e)
	}
	fmt.Fprintf(a.Out, "would delete %s\n", s)
	return nil
}

func (a *App) fileCat() *cobra.Command {
	return &cobra.Command{
		Use:     "cat NAME[@VERSION]:/PATH...",
		Short:   "Print files",
		Example: "  atoll fs cat photos:/readme.txt\n  atoll fs cat logs@last:/app.log | grep error",
		Args:    someArgs("a path, such as photos:/readme.txt"),
		RunE: func(cmd *cobra.Command, args []string) error {
			specs, err := wantFiles(args)
			if err != nil {
				return err
			}
			return a.eachFile(cmd, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
				e, err := t.Stat(ctx, s.path)
				if err == nil && e.Type == files.TypeDir {
					err = client.Usagef("%s is a directory", s)
				}
				if err != nil {
					return err
				}
				r, err := t.Open(ctx, s.path, 0, -1)
				if err != nil {
					return err
				}
				_, err = io.Copy(a.Out, r)
				return errors.Join(err, r.Close())
			})
		},
	}
}

func wantFiles(args []string) (out []fileSpec, err error) {
	for _, arg := range args {
		s, err := wantFile(arg)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

func (a *App) fileMkdir() *cobra.Command {
	var parents bool
	cmd := &cobra.Command{
		Use:     "mkdir NAME:/PATH...",
		Short:   "Create directories in a file system",
		Example: "  atoll fs mkdir photos:/2024\n  atoll fs mkdir -P photos:/2024/05/06",
		Args:    someArgs("a path, such as photos:/2024"),
		RunE: func(cmd *cobra.Command, args []string) error {
			specs, err := wantFiles(args)
			if err != nil {
				return err
			}
			return a.makeDirectories(cmd, specs, parents)
		},
	}
	cmd.Flags().BoolVarP(&parents, "parents", "P", false, "create parent directories; no error if the directory exists")
	return cmd
}

func (a *App) makeDirectories(cmd *cobra.Command, specs []fileSpec, parents bool) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		for _, s := range specs {
			if err := files.At(c.Do, s.name).Mkdir(ctx, s.path, files.Attrs{}, parents); err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *App) showFileUsage(cmd *cobra.Command, specs []fileSpec) error {
	type line struct {
		Path string `json:"path"`
		files.Usage
	}
	var all []line
	err := a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		return eachMatch(ctx, c, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
			return a.Long(ctx, c, s.String(), func(ctx context.Context) error {
				u, err := t.Usage(ctx, s.path)
				all = append(all, line{s.String(), u})
				return err
			})
		})
	})
	if err != nil {
		return err
	}
	if a.Output != "table" {
		return a.Plain(all)
	}
	rows := [][]string{}
	for _, l := range all {
		rows = append(rows, []string{a.Size(l.Size), a.Size(l.Bytes), fmt.Sprint(l.Files), fmt.Sprint(l.Dirs), l.Path})
	}
	a.Table([]string{">SIZE", ">TAKES", ">FILES", ">DIRS", "PATH"}, rows)
	return nil
}

// withFileQuotas lets "fs quota" limit directories and Unix users, too.
func (a *App) withFileQuotas(cmd *cobra.Command) {
	var size, user string
	var count int64
	var none bool
	cmd.Use, cmd.Short = "quota NAME [SIZE|none] | NAME:/PATH...", "Show or set the quota of a file system, directory or Unix user"
	cmd.Long += `

With a path, show the quota and usage of a directory tree, or of a user across
the file system. Set the quota with --size or --files, or remove it with --none.
Writes beyond the quota fail with EDQUOT; existing data is kept.`
	cmd.Example += "\n  atoll fs quota 'photos:/*'\n  atoll fs quota photos:/2024 --size 10G --files 100000\n  atoll fs quota photos:/ --uid 1000 --size 50G"
	whole := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if size != "" || user != "" || count != 0 || none {
			return client.Usagef("--size, --files, --uid and --none take a path, such as %s:/", args[0])
		}
		return whole(cmd, args)
	}
	forPaths(cmd, func(cmd *cobra.Command, specs []fileSpec) (err error) {
		q := files.Quota{Files: count}
		if size != "" {
			if q.Bytes, err = client.ParseSize(size); err != nil {
				return err
			}
		}
		set := q != files.Quota{}
		if set && none || count < 0 || size != "" && !set && !none {
			return client.Usagef("want --size or --files greater than 0, or --none")
		}
		return a.showQuotas(cmd, specs, user, func(ctx context.Context, t *files.Tree, p string) error {
			if !set && !none {
				return nil
			}
			return t.SetQuota(ctx, p, user, q)
		})
	})
	cmd.Flags().StringVar(&size, "size", "", "limit on data, such as 10G")
	cmd.Flags().Int64Var(&count, "files", 0, "limit on the number of files and directories")
	cmd.Flags().StringVar(&user, "uid", "", "numeric ID of a Unix user, to use instead of the directory")
	cmd.Flags().Var(quotaUser{cmd, &user}, "user", "act as this user instead of root; a number means --uid")
	cmd.Flags().BoolVar(&none, "none", false, "remove the quota of a path")
}

// showQuotas prints quotas after first was called for each.
func (a *App) showQuotas(cmd *cobra.Command, specs []fileSpec, user string, first func(context.Context, *files.Tree, string) error) error {
	type line struct {
		Path string `json:"path,omitempty"`
		User string `json:"user,omitempty"`
		files.Quota
	}
	all, rows := []line{}, [][]string{}
	err := a.eachFile(cmd, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
		if err := first(ctx, t, s.path); err != nil {
			return err
		}
		q, err := t.Quota(ctx, s.path, user)
		if err != nil {
			return err
		}
		l, size, count := line{Path: s.String(), User: user, Quota: q}, "-", "-"
		if q.Bytes > 0 {
			size = a.Size(q.Bytes)
		}
		if q.Files > 0 {
			count = fmt.Sprint(q.Files)
		}
		name := l.Path
		if user != "" {
			l.Path, name = "", s.name+", user "+user
		}
		all = append(all, l)
		rows = append(rows, []string{a.Size(q.Used.Bytes), size, fmt.Sprint(q.Used.Files + q.Used.Dirs), count, name})
		return nil
	})
	switch {
	case err != nil:
		return err
	case a.Output != "table":
		return a.Plain(all)
	}
	a.Table([]string{">TAKES", ">QUOTA", ">FILES", ">QUOTA", "OF"}, rows)
	return nil
}

func (a *App) printChanges(ctx context.Context, t *files.Tree, p, version string) error {
	list, marks := a.JSONList(), map[string]string{files.Added: "+", files.Removed: "-", files.Modified: "M", files.Attributes: "A"}
	for c, err := range t.Diff(ctx, p, version) {
		if err != nil {
			return err
		}
		c.Path = path.Join(p, c.Path)
		switch a.Output {
		case "json", "jsonl":
			if err := list.Add(c); err != nil {
				return err
			}
		default:
			if c.Type == files.TypeDir {
				c.Path += "/"
			}
			fmt.Fprintf(a.Out, "%s %s\n", marks[c.What], client.Printable(c.Path))
		}
	}
	return list.End()
}
