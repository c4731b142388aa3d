package resp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// An import turns one of the databases in Redis's files into one of ours. Snapshots go to the
// database directly (bulkload.go, loader.go), and commands run as those of a client do (replay.go).

// ImportOptions say what an import takes.
type ImportOptions struct {
	// Database is the number of the database to take. With -1 the files must have only one.
	Database int64
	// Overwrite replaces the keys and functions that the database has; without it, it must be empty.
	Overwrite bool
	// Lossy accepts what Atoll cannot keep: streams forget the ids of XADD IDMP, and modules' data outside of keys are dropped.
	Lossy bool
}

// Imported says what an import has done.
type Imported struct {
	Database  int64
	Keys      int64
	Libraries int64
	Commands  int64
	// Expired is the number of keys whose time had passed. They are not among Keys.
	Expired int64
	// Skipped has the numbers of the other databases that have data.
	Skipped []int64
	// IdempotenceIDs counts the IDs that were dropped because of Lossy.
	IdempotenceIDs int64
	// ModuleRecords counts the modules' records that were dropped because of Lossy.
	ModuleRecords int64
}

// ErrSeveralDatabases refuses files with several databases, when none was chosen.
var ErrSeveralDatabases = fmt.Errorf("an import takes one database: %w", atoll.ErrInvalid)

// ErrNotEmpty refuses to overwrite a database.
var ErrNotEmpty = fmt.Errorf("the database has keys or functions: %w", atoll.ErrExist)

// ErrLossy refuses what only ImportOptions.Lossy accepts.
var ErrLossy = fmt.Errorf("that would be lost: %w", atoll.ErrUnsupported)

// Files returns the next file of an import, and io.EOF after the last.
type Files func() (name string, content io.Reader, err error)

// maxSkipped bounds the list of skipped databases.
const maxSkipped = 1024

// importer is an import, or the synchronization with a Redis server.
type importer struct {
	o       ImportOptions
	db      *db.DB
	replay  *replay
	large   budget.Claim // This claim covers an element above 1 MiB.
	done    Imported
	skipped map[int64]bool
	found   bool // The chosen database has data.
}

// CheckEmpty returns ErrNotEmpty if an import would overwrite something.
func CheckEmpty(ctx context.Context, d *db.DB) error {
	return d.View(ctx, func(tx *db.Tx) error {
		if !tx.Empty() {
			return ErrNotEmpty
		}
		return nil
	})
}

// Import replaces what a database holds by the contents of RDB and append-only files. Nobody else
// may use the database meanwhile, and after an error the caller must discard its changes. Reads of
// the files must fail when ctx ends.
func (s *Server) Import(ctx context.Context, d *db.DB, o ImportOptions, files Files) (Imported, error) {
	im, err := s.beginImport(ctx, d, o)
	if err != nil {
		return Imported{}, err
	}
	defer d.SetReplaying(false)
	defer im.close()
	for first := true; ; first = false {
		name, content, err := files()
		if errors.Is(err, io.EOF) {
			return im.finish(ctx)
		}
		if err == nil {
			if err = im.file(ctx, name, content, first); err != nil {
				err = fmt.Errorf("%s: %w", name, err)
			}
		}
		if err != nil {
			return Imported{}, err
		}
	}
}

// beginImport empties a database and lets it replay.
func (s *Server) beginImport(ctx context.Context, d *db.DB, o ImportOptions) (*importer, error) {
	if !o.Overwrite {
		if err := CheckEmpty(ctx, d); err != nil {
			return nil, err
		}
	}
	replay, err := s.newReplay(d)
	if err != nil {
		return nil, err
	}
	im := &importer{o: o, db: d, replay: replay, large: s.o.Memory.Share(budget.Redis).Claim(), skipped: make(map[int64]bool), done: Imported{Database: -1}}
	d.SetReplaying(true)
	err = cmp.Or(im.replay.send(words("FLUSHDB"), 0), im.replay.send(words("FUNCTION", "FLUSH"), 0), im.replay.drain())
	if err != nil {
		im.close()
		d.SetReplaying(false)
		return nil, rdb.Cause(err)
	}
	return im, nil
}

func (im *importer) close() {
	im.replay.close()
	im.large.Release()
}

// reader returns a reader whose large elements count against the budget.
func (im *importer) reader(ctx context.Context, source io.Reader) *rdb.Reader {
	r := rdb.NewReader(flushing{source, im.replay})
	r.Reserve = func(n int64) error { return im.large.Wait(ctx, n) }
	return r
}

// file reads a snapshot, commands, or both. Only the first file may have a snapshot.
func (im *importer) file(ctx context.Context, name string, content io.Reader, first bool) error {
	r := im.reader(ctx, content)
	if first && (r.AtSnapshot() || strings.HasSuffix(name, ".rdb")) { // An empty RDB file would pass as commands.
		if err := im.snapshot(ctx, r); err != nil {
			return err
		}
		r.SkipEndMark()
	}
	var log commandLog
	for {
		at := r.Offset()
		a, err := r.Command()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = im.command(&log, a, at)
		}
		if err != nil {
			return cmp.Or(im.replay.drain(), err) // An earlier command may have failed.
		}
	}
	if err := im.replay.drain(); err != nil || !log.inMulti {
		return err
	}
	return &rdb.Error{Offset: r.Offset(), Err: fmt.Errorf("the data is truncated: it ends inside a transaction: %w", atoll.ErrCorrupt)}
}

// takes reports whether the source database with the given number is the one to import.
func (im *importer) takes(number int64) (bool, error) {
	switch {
	case im.o.Database >= 0:
		if number != im.o.Database && len(im.skipped) < maxSkipped {
			im.skipped[number] = true
		}
		im.found = im.found || number == im.o.Database
		return number == im.o.Database, nil
	case im.done.Database < 0 || im.done.Database == number:
		im.done.Database = number
		return true, nil
	}
	return false, fmt.Errorf("databases %d and %d both have data, and %w", im.done.Database, number, ErrSeveralDatabases)
}

// snapshot loads an RDB file.
func (im *importer) snapshot(ctx context.Context, r *rdb.Reader) error {
	bulk, err := im.db.BeginBulk(ctx)
	if err != nil {
		return err
	}
	defer bulk.Close()
	l, fast := newLoader(ctx, im.db), bulkLoader{bulk: bulk, split: im.db.Split()}
	var number int64
	var taken bool
	err = r.Snapshot(func(it *rdb.Item) (err error) {
		defer im.large.Release()
		switch it.Kind {
		case rdb.Database:
			number = it.Number
			return nil
		case rdb.Library:
			return cmp.Or(im.replay.send([][]byte{[]byte("FUNCTION"), []byte("LOAD"), it.Value}, 0), rdb.Cause(im.replay.drain()))
		case rdb.ModuleData:
			im.done.ModuleRecords++
			if !im.o.Lossy {
				return fmt.Errorf("the module %s has data outside of keys, such as settings or indexes: %w", it.Name, ErrLossy)
			}
			return nil
		case rdb.Key:
			taken, err = im.takes(number)
		}
		if !taken || im.dropLossy(it) {
			return err
		}
		if err := storable(it, im.db.Split()); err != nil {
			return err
		}
		large := itemBytes(it) > batchBytes
		if large {
			if err := im.large.Wait(ctx, inputCopies*itemBytes(it)); err != nil {
				return err
			}
		}
		switch done, err := fast.add(it, r.Offset()); {
		case err != nil, done && !large:
			return err
		case done:
			return bulk.Trim() // The memory must be freed before the claim ends.
		case large:
			return l.addLarge(it, r.Offset())
		}
		return l.add(it, r.Offset())
	})
	if err = cmp.Or(l.close(err == nil), err); err == nil { // The loader's error is about an earlier offset.
		err = bulk.Finish()
	}
	return placeDuplicate(err)
}

// ReserveImport waits for the memory of an import. Call it before the database is closed to others.
func (s *Server) ReserveImport(ctx context.Context) (release func(), err error) {
	claim := s.o.Memory.Share(budget.Redis).Claim()
	return claim.Release, claimSpare(ctx, &claim, loaderMemory)
}

// claimSpare waits for memory that clients do not need. Claim.Wait may fill the share and take its
// one overdraft, which would hold up their large requests for as long as a transfer takes.
func claimSpare(ctx context.Context, claim *budget.Claim, n int64) error {
	for deadline := time.Now().Add(budget.MaxWait); !claim.TrySpare(n); {
		if time.Now().After(deadline) {
			return fmt.Errorf("other imports and requests use the server's memory for Redis; retry, or raise --memory: %w", atoll.ErrBusy)
		}
		if retry.Sleep(ctx, 50*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// dropLossy reports whether a lossy import drops an item, and counts what it drops.
func (im *importer) dropLossy(it *rdb.Item) (gone bool) {
	gone = im.o.Lossy && it.Kind == rdb.Idempotence
	if gone {
		im.done.IdempotenceIDs += it.Number
	}
	return gone
}

// finish waits until all is durable, and counts it.
func (im *importer) finish(ctx context.Context) (Imported, error) {
	done := im.done
	done.Database = max(done.Database, im.o.Database, 0)
	done.Skipped = slices.Sorted(maps.Keys(im.skipped))
	if !im.found && len(done.Skipped) > 0 { // This is most likely a mistake, and would empty the database.
		return Imported{}, fmt.Errorf("the files have no data in database %d, only in %v: %w", done.Database, done.Skipped, atoll.ErrInvalid)
	}
	err := im.db.View(ctx, func(tx *db.Tx) error {
		done.Expired, done.Libraries = tx.Overdue(), int64(len(tx.Libraries()))
		done.Keys = tx.Keys(db.None) - done.Expired
		return nil
	})
	return done, err
}

// commandLog is the state of a sequence of commands.
type commandLog struct {
	selected int64
	inMulti  bool
}

// errOtherDatabase refuses a command that takes data from a database that is not imported.
var errOtherDatabase = fmt.Errorf("it takes keys from another database: %w", atoll.ErrUnsupported)

// command replays a command if it concerns our database. It lies at an offset in its file.
func (im *importer) command(log *commandLog, a [][]byte, at int64) error {
	defer im.large.Release()
	ours, err := im.translate(log, a)
	if err != nil {
		return &rdb.Error{Offset: at, Err: fmt.Errorf("command %.40q: %w", bytes.ToUpper(a[0]), err)}
	}
	if ours == nil {
		return nil
	}
	im.done.Commands++
	return im.replay.send(ours, at)
}

// translate returns what a command does to our database, nil if nothing.
func (im *importer) translate(log *commandLog, a [][]byte) ([][]byte, error) {
	switch name := a[0]; {
	case is(name, "ping"), is(name, "publish"), is(name, "spublish"), is(name, "replconf"):
		return nil, nil
	case is(name, "select") && len(a) == 2:
		var err error
		log.selected, err = databaseNumber(a[1])
		return nil, err
	case is(name, "multi"), is(name, "exec"):
		log.inMulti = is(name, "multi")
		return a, nil
	case is(name, "script") && len(a) > 1 && is(a[1], "flush"): // All users share the script cache.
		return nil, nil
	case is(name, "function"), is(name, "script"):
		return a, nil
	case is(name, "flushall"):
		return words("FLUSHDB"), nil
	case is(name, "flushdb") && log.selected != max(im.o.Database, im.done.Database):
		return nil, nil
	case is(name, "move") && len(a) == 3:
		return im.between(log.selected, a[2], [][]byte{[]byte("DEL"), a[1]})
	case is(name, "swapdb") && len(a) == 3:
		_, err := im.between(-1, a[1], nil)
		_, other := im.between(-1, a[2], nil)
		return nil, cmp.Or(err, other)
	case is(name, "copy") && len(a) > 4:
		if i := 3 + slices.IndexFunc(a[3:len(a)-1], func(p []byte) bool { return is(p, "db") }); i >= 3 {
			if to, _ := databaseNumber(a[i+1]); to != log.selected {
				return im.between(log.selected, a[i+1], nil)
			}
			a = slices.Concat(a[:i], a[i+2:])
		}
	}
	if taken, err := im.takes(log.selected); !taken {
		return nil, err
	}
	return a, nil
}

// between translates a command that takes keys from one database, or with -1 from any, to
// another. What it does in the first is atSource.
func (im *importer) between(from int64, to []byte, atSource [][]byte) ([][]byte, error) {
	target, err := databaseNumber(to)
	if err != nil {
		return nil, err
	}
	if taken, err := im.takes(target); taken || err != nil {
		return nil, cmp.Or(err, errOtherDatabase)
	}
	if from != im.o.Database {
		return nil, nil
	}
	return atSource, nil
}

func databaseNumber(p []byte) (int64, error) {
	n, ok := db.ParseInt(p)
	if !ok || n < 0 {
		return 0, fmt.Errorf("%.40q is not the number of a database: %w", p, atoll.ErrCorrupt)
	}
	return n, nil
}

// words converts strings to the arguments of a command.
func words(list ...string) [][]byte {
	a := make([][]byte, len(list))
	for i, w := range list {
		a[i] = []byte(w)
	}
	return a
}
