package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/dbtransfer"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/formats/rdb"
)

// transferBuffer is the size of each read during a transfer.
const transferBuffer = 256 << 10

// dbTransferResult is the JSON output of an import or export.
type dbTransferResult struct {
	Name  string `json:"name"`
	Path  string `json:"path"`
	Bytes int64  `json:"bytes"`
	dbtransfer.Result
}

func (a *App) dbImport() *cobra.Command {
	var q dbtransfer.Request
	cmd := &cobra.Command{
		Use:   "import FILE NAME",
		Short: "Import Redis's RDB or AOF files; - reads standard input",
		Long: `Import an RDB file, an append-only file, or an AOF directory (appendonlydir) of
Redis or Valkey into a database, which is created if it does not exist. The
import is all or nothing: a damaged file, a full cluster or an interruption
changes nothing. Meanwhile the database's clients get TRYAGAIN. One import takes
one of Redis's numbered databases, and all functions. A file may be compressed
with gzip, xz, zstd or bzip2.`,
		Example: "  atoll db import dump.rdb db0\n  atoll db import /var/lib/redis/appendonlydir db3 --db 3\n  atoll db import dump.rdb.zst todo --overwrite",
		Args:    exactArgs(2, "a file or directory (or -) and a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[1]
			if !cmd.Flags().Changed("db") {
				q.Number = -1
			} else if q.Number < 0 {
				return client.Usagef("--db %d: want the number of one of Redis's databases", q.Number)
			}
			sources, closeAll, err := a.openRedisFiles(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			defer closeAll()
			if len(sources) == 1 {
				if err := refuseEmpty(&sources[0]); err != nil {
					return err
				}
			}
			res := dbTransferResult{Name: q.Name, Path: args[0]}
			err = a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.importDatabase(ctx, c, q, sources, &res) })
			if err != nil {
				return err
			}
			return a.showDBTransfer(res, "imported from")
		},
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveDefault
		},
	}
	cmd.Flags().Int64Var(&q.Number, "db", 0, "number of the Redis database to import (default: the only one that has data)")
	cmd.Flags().BoolVar(&q.Overwrite, "overwrite", false, "replace the keys and functions of a database, after saving them as a version")
	cmd.Flags().BoolVar(&q.Discard, "discard", false, "with --overwrite, do not save the old contents as a version")
	cmd.Flags().BoolVar(&q.Lossy, "lossy", false, "leave out streams' XADD IDMP ids, and modules' data outside of keys")
	return cmd
}

// openRedisFiles opens a file, or all files of an AOF directory: a rewrite may remove them later.
func (a *App) openRedisFiles(ctx context.Context, name string) (sources []Source, closeAll func(), err error) {
	paths := []string{name}
	if st, err := os.Stat(name); err == nil && st.IsDir() {
		if paths, err = appendOnlyFiles(name); err != nil {
			return nil, nil, err
		}
	}
	var closers []func() error
	closeAll = func() {
		for _, fn := range closers {
			_ = fn() // The files were only read.
		}
	}
	for _, p := range paths {
		if _, err := os.Stat(p); p != "-" && os.IsNotExist(err) {
			closeAll()
			return nil, nil, fmt.Errorf("file %s: %w", p, atoll.ErrNotExist)
		}
		src, closeSrc, err := a.openUnpacked(ctx, p)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		sources, closers = append(sources, src), append(closers, closeSrc)
	}
	return sources, closeAll, nil
}

// refuseEmpty waits for the first byte of a source. There is none when the program before a pipe has failed, and
// empty input would pass for a valid append-only file.
func refuseEmpty(src *Source) error {
	buffered := bufio.NewReader(src.Reader)
	src.Reader = buffered
	_, err := buffered.Peek(1)
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%s is empty: %w", src.name, atoll.ErrInvalid)
	}
	return err
}

// appendOnlyFiles returns the files that the manifest of an AOF directory names.
func appendOnlyFiles(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	}
	var manifests []string
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".manifest") && !strings.HasPrefix(e.Name(), "temp-") {
			manifests = append(manifests, filepath.Join(dir, e.Name()))
		}
	}
	if len(manifests) != 1 {
		return nil, api.WithHint(fmt.Errorf("directory %s has %s, and an AOF directory has one: %w", dir, count(len(manifests), "manifest"), atoll.ErrInvalid),
			"name dump.rdb, appendonly.aof or appendonlydir itself")
	}
	f, err := os.Open(manifests[0])
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	}
	defer f.Close()
	names, err := rdb.Manifest(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", manifests[0], err)
	}
	for i, name := range names {
		names[i] = filepath.Join(dir, name)
	}
	return names, nil
}

// errUnknownOutcome marks an import whose server was lost after it had all the data.
var errUnknownOutcome = errors.New("the import was either committed or rolled back, whole")

// importDatabase imports into a database. If the import fails, it trashes a database that it created.
func (a *App) importDatabase(ctx context.Context, c *api.Client, q dbtransfer.Request, sources []Source, res *dbTransferResult) error {
	conn, err := switchTransfer(ctx, c, q, dbtransfer.ImportProtocol)
	created := false
	if errors.Is(err, atoll.ErrNotExist) && !strings.Contains(q.Name, "@") {
		if _, err = c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: q.Name, Kind: kindDB.word}); err != nil {
			return err
		}
		created = !atoll.IsNumberedDatabase(path.Base(q.Name)) // Clients may write to a numbered database at any time.
		conn, err = switchTransfer(ctx, c, q, dbtransfer.ImportProtocol)
	}
	if err == nil {
		err = a.sendFiles(ctx, conn, sources, res)
	}
	if err != nil && created && !errors.Is(err, errUnknownOutcome) && !errors.Is(err, atoll.ErrExist) && !errors.Is(err, atoll.ErrBusy) {
		a.trashCreated(ctx, c, q.Name) // After the errors excluded above, the database may hold data.
	}
	return err
}

// trashCreated removes the database of a failed import. It goes to the trash, in case a client has
// written to it since the rollback.
func (a *App) trashCreated(ctx context.Context, c *api.Client, name string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), a.Timeout)
	defer cancel()
	if _, err := c.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name}); err != nil {
		a.Hint("database %s was created for the import and has none of its data; it was not removed: %v", name, err)
	}
}

// transferConn is a connection that was switched to an import or export.
type transferConn struct {
	*dbtransfer.Conn
	io.Closer
}

func switchTransfer(ctx context.Context, c *api.Client, q dbtransfer.Request, protocol string) (transferConn, error) {
	nc, err := c.Switch(ctx, q.Address(), protocol)
	return transferConn{dbtransfer.NewConn(nc, 0), nc}, err
}

// sendFiles sends the files of an import, and listens meanwhile for an early refusal. Once all is
// sent, an interruption comes too late, and it waits for the outcome.
func (a *App) sendFiles(ctx context.Context, conn transferConn, sources []Source, res *dbTransferResult) (failure error) {
	var total int64
	for _, src := range sources {
		total += max(src.Size, 0)
	}
	p := a.NewProgress(sources[0].name, total)
	defer func() { p.End(failure) }()
	var refused error
	var listener sync.WaitGroup
	listener.Go(func() {
		res.Result, refused = conn.Outcome()
		_ = conn.Close() // Closing interrupts a blocked write.
	})
	keep := context.AfterFunc(ctx, func() { _ = conn.Close() })
	sent, err := copyFiles(conn.Conn, sources, p)
	res.Bytes = sent
	if !keep() {
		err = context.Cause(ctx)
	}
	if err == nil {
		_ = conn.End() // the listener learns of a failure
		listener.Wait()
		if errors.Is(refused, dbtransfer.ErrBroken) {
			return api.WithHint(fmt.Errorf("%w; %w", refused, errUnknownOutcome), "look at the database, or import again with --overwrite")
		}
		return refused
	}
	if !errors.Is(err, dbtransfer.ErrBroken) {
		_ = conn.Close()
		listener.Wait()
		return err
	}
	listener.Wait()
	return refused
}

func copyFiles(conn *dbtransfer.Conn, sources []Source, p *client.Progress) (sent int64, err error) {
	buffer := make([]byte, transferBuffer)
	for _, src := range sources {
		if err := conn.BeginFile(src.name); err != nil {
			return sent, err
		}
		n, err := io.CopyBuffer(conn, progressReader{src.Reader, p.Add}, buffer)
		sent += n
		if err != nil {
			return sent, fmt.Errorf("%s: %w", src.name, err)
		}
	}
	return sent, nil
}

// progressReader counts what is read.
type progressReader struct {
	r   io.Reader
	add func(bytes int64)
}

// Read implements io.Reader.
func (r progressReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	r.add(int64(n))
	return n, err
}

func (a *App) dbExport() *cobra.Command {
	var q dbtransfer.Request
	cmd := &cobra.Command{
		Use:   "export NAME[@VERSION] FILE",
		Short: "Export a database to an RDB file; - writes standard output",
		Long: `Export a database, or a version of one, with its functions to an RDB file that
Redis 7.0 or later and Valkey load. The export is a point-in-time snapshot, even
while the database is in use. The file must not exist. It is on stable storage
when export returns, and is removed if export fails. A name that ends in .gz or
.zst compresses it.

If hash fields expire, the file needs Redis 7.4, or with --valkey Valkey 9.`,
		Example: "  atoll db export db0 dump.rdb\n  atoll db export todo@monday monday.rdb.zst",
		Args:    exactArgs(2, "a name and a file (or -)"),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[0]
			if q.Number < 0 {
				return client.Usagef("--db %d: want the number of one of Redis's databases", q.Number)
			}
			f, res := FileFlags{Path: args[1]}, dbTransferResult{Name: args[0], Path: args[1]}
			if err := f.compressByName(); err != nil {
				return err
			}
			err := a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				conn, err := switchTransfer(ctx, c, q, dbtransfer.ExportProtocol)
				if err != nil {
					return DidYouMean(ctx, c, q.Name, err)
				}
				defer conn.Close()
				return f.noDirectory(a.Write(f, func(w io.Writer) error { return a.receiveFile(ctx, conn, w, &res) }))
			})
			if err != nil {
				return err
			}
			incomplete := a.printLostKeys(res.Result)
			if f.Path == "-" {
				return incomplete
			}
			return cmp.Or(a.showDBTransfer(res, "exported to"), incomplete)
		},
	}
	cmd.Flags().Int64Var(&q.Number, "db", 0, "number of the Redis database that the keys get in the file")
	cmd.Flags().BoolVar(&q.Valkey, "valkey", false, "write the expiry of hash fields for Valkey instead of Redis")
	addAllowHoles(cmd, &q.AllowHoles)
	return cmd
}

func (a *App) receiveFile(ctx context.Context, conn transferConn, w io.Writer, res *dbTransferResult) (err error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	p := a.NewProgress(res.Name, 0)
	defer p.Done()
	if res.Bytes, err = io.CopyBuffer(w, progressReader{conn, p.Add}, make([]byte, transferBuffer)); err == nil {
		res.Result, err = conn.Outcome()
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// showDBTransfer prints what was transferred and what was left out.
func (a *App) showDBTransfer(res dbTransferResult, verb string) error {
	if a.Output != "table" {
		return a.Plain(res)
	}
	what := count(int(res.Keys), "key")
	if res.Libraries == 1 {
		what += " and 1 library of functions"
	} else if res.Libraries > 1 {
		what += fmt.Sprintf(" and %d libraries of functions", res.Libraries)
	}
	fmt.Fprintf(a.Out, "%s: %s %s %s, %s\n", res.Name, what, verb, res.Path, a.Size(res.Bytes))
	if res.Saved > 0 {
		a.Hint("undo with: atoll restore %s@%d", res.Name, res.Saved)
	}
	if res.ExpiredKeys > 0 {
		fmt.Fprintf(a.Out, "left out: %s that had expired\n", count(int(res.ExpiredKeys), "key"))
	}
	for _, n := range res.SkippedDatabases {
		fmt.Fprintf(a.Out, "left out: database %d; import it with --db %[1]d\n", n)
	}
	if res.LostModuleRecords > 0 {
		fmt.Fprintf(a.Out, "left out: %s of modules' data\n", count(int(res.LostModuleRecords), "record"))
	}
	if res.LostIdempotenceIDs > 0 {
		fmt.Fprintf(a.Out, "left out: %s of XADD IDMP\n", count(int(res.LostIdempotenceIDs), "id"))
	}
	return nil
}
