package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/dbtransfer"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

const (
	// maxTransfers is how many imports and exports a server runs or forwards concurrently.
	maxTransfers = 32
	// transferMemory covers the buffers of an export, or of an import's reader.
	transferMemory = 2 << 20
	// openLimit is how long opening a database may take.
	openLimit = 30 * time.Second
)

// transfers are the imports and exports that are under way.
type transfers struct {
	life   context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	running int
	group   sync.WaitGroup
}

// begin admits a transfer, which must call done.
func (t *transfers) begin() (done func(), err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.life.Err() != nil {
		return nil, fmt.Errorf("the server is stopping: %w", atoll.ErrClosed)
	}
	if t.running == maxTransfers {
		return nil, fmt.Errorf("the server runs %d imports and exports already: %w", maxTransfers, atoll.ErrBusy)
	}
	t.running++
	t.group.Add(1)
	return func() {
		t.mu.Lock()
		t.running--
		t.mu.Unlock()
		t.group.Done()
	}, nil
}

// end stops all transfers, and waits until their imports are rolled back.
func (t *transfers) end() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.group.Wait()
}

// serveTransfer serves an import or export, or forwards it to the database's primary.
func (s *Frontend) serveTransfer(w http.ResponseWriter, r *http.Request) {
	if err := s.transfer(w, r); err != nil {
		status := http.StatusServiceUnavailable
		switch {
		case errors.Is(err, atoll.ErrDenied):
			status = http.StatusForbidden
		case errors.Is(err, atoll.ErrNotExist):
			status = http.StatusNotFound
		case errors.Is(err, atoll.ErrInvalid), errors.Is(err, atoll.ErrReadOnly):
			status = http.StatusBadRequest
		}
		api.WriteError(w, status, err)
	}
}

// transfer runs an import or export. It returns only the errors that come before the switch of protocols.
func (s *Frontend) transfer(w http.ResponseWriter, r *http.Request) error {
	protocol := r.Header.Get("Upgrade")
	q, err := dbtransfer.ParseRequest(r.URL.Query())
	if protocol != dbtransfer.ImportProtocol && protocol != dbtransfer.ExportProtocol {
		err = fmt.Errorf(`this address is for "atoll db import" and "atoll db export": %w`, atoll.ErrInvalid)
	}
	if err != nil {
		return err
	}
	done, err := s.transfers.begin()
	if err != nil {
		return err
	}
	defer done()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.transfers.life, cancel)()

	local, remote, err := s.openForTransfer(ctx, q.Name, protocol)
	if remote != nil {
		remote.Proxy(w, r.WithContext(ctx), func(failed error) { err = failed })
	}
	if local == nil {
		return err
	}
	leave := sync.OnceFunc(local.Leave)
	defer leave()
	claim := s.env.Memory.Share(budget.HTTP).Claim()
	defer claim.Release()
	if err := claim.Wait(ctx, transferMemory); err != nil {
		return err
	}
	nc, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	defer nc.Close()
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	if _, err := fmt.Fprintf(nc, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", protocol); err != nil {
		return nil // The client is gone and cannot receive an error.
	}
	var result dbtransfer.Result
	conn := dbtransfer.NewConn(nc, dbtransfer.IdleTimeout)
	if protocol == dbtransfer.ImportProtocol {
		result, err = s.importFiles(ctx, local, q, conn)
	} else {
		result, err = exportFile(ctx, local, q, conn, nc)
	}
	leave()
	claim.Release()
	conn.Finish(result, err)
	return nil
}

func (s *Frontend) openForTransfer(ctx context.Context, name, protocol string) (*route.Local, *route.Remote, error) {
	r := route.Request{Credential: auth.Known(auth.Caller(ctx)), Action: auth.Read, Kind: catalog.KindDB, Name: name}
	if protocol == dbtransfer.ImportProtocol {
		r.Action = auth.Manage // An import locks the database and makes a version.
	}
	if api.Forwarded(ctx) {
		r.Placement = route.OnlyHere
	}
	ctx, cancel := context.WithTimeout(ctx, openLimit)
	defer cancel()
	return s.env.Router.Open(ctx, r)
}

func (s *Frontend) importFiles(ctx context.Context, local *route.Local, q dbtransfer.Request, conn *dbtransfer.Conn) (dbtransfer.Result, error) {
	var done resp.Imported
	if err := mediaset.RefuseReceiving(local.Rec); err != nil {
		return dbtransfer.Result{}, err
	}
	release, err := s.gateway.ReserveImport(ctx)
	defer release()
	if err == nil { // This check runs before the database's clients are disturbed.
		err = resp.CheckEmpty(ctx, local.Engine.(*db.DB))
	}
	load := func(d *db.DB) (err error) {
		done, err = s.gateway.Import(ctx, d, resp.ImportOptions{Database: q.Number, Overwrite: q.Overwrite, Lossy: q.Lossy}, conn.NextFile)
		return err
	}
	var saved uint64
	replaces := q.Overwrite && (errors.Is(err, resp.ErrNotEmpty) || errors.Is(err, atoll.ErrCorrupt))
	switch {
	case err == nil, replaces && q.Discard:
		_, err = ingest.ImportDatabase(ctx, &local.EngineHandle, load)
		s.noteImport(ctx, local.Rec.Name, q.Overwrite, err)
	case replaces:
		saved, err = ingest.OverwriteDatabase(ctx, &local.EngineHandle, load)
		s.noteImport(ctx, local.Rec.Name, q.Overwrite, err)
	}
	switch {
	case errors.Is(err, resp.ErrNotEmpty):
		err = api.WithHint(err, "choose another name, or --overwrite it")
	case errors.Is(err, resp.ErrSeveralDatabases):
		err = api.WithHint(err, "import each with --db NUMBER")
	case errors.Is(err, resp.ErrLossy):
		err = api.WithHint(err, "--lossy imports the data without it")
	}
	return dbtransfer.Result{Database: done.Database, Keys: done.Keys, Libraries: done.Libraries, Commands: done.Commands, ExpiredKeys: done.Expired,
		SkippedDatabases: done.Skipped, LostIdempotenceIDs: done.IdempotenceIDs, LostModuleRecords: done.ModuleRecords, Saved: saved}, err
}

func exportFile(ctx context.Context, local *route.Local, q dbtransfer.Request, conn *dbtransfer.Conn, nc net.Conn) (dbtransfer.Result, error) {
	res := dbtransfer.Result{Database: max(q.Number, 0)}
	o := resp.ExportOptions{Number: res.Database, ForValkey: q.Valkey}
	if q.AllowHoles {
		o.Lost = func(what string) {
			res.Losses++
			if res.Losses <= dbtransfer.MaxLost {
				res.Lost = append(res.Lost, what)
			}
		}
	}
	done, err := resp.Export(ctx, local.Engine.(*db.DB), o, conn, func() { _ = nc.Close() })
	res.Keys, res.Libraries = done.Keys, done.Libraries
	return res, err
}

// replace implements resp.Options.Replace.
func (s *Frontend) replace(ctx context.Context, user, name string, load func(*db.DB) error) (resp.Database, error) {
	opening, cancel := context.WithTimeout(ctx, openLimit)
	defer cancel()
	r := request(user, name)
	r.Action = auth.Manage // A version refuses this action.
	var right auth.Right
	r.Credential = r.Credential.Noting(&right)
	local, remote, err := s.env.Router.Open(opening, r)
	if remote != nil {
		err = fmt.Errorf("the database has moved to server %s: %w", remote.Process.Host, atoll.ErrFenced)
	}
	if err != nil {
		return resp.Database{}, err
	}
	d := local.Engine.(*db.DB)
	if err = mediaset.RefuseReceiving(local.Rec); err == nil && load != nil {
		d, err = ingest.ImportDatabase(ctx, &local.EngineHandle, load)
	}
	if err != nil {
		local.Leave()
		return resp.Database{}, err
	}
	return s.hold(right, resp.Database{DB: d, Writer: true, Leave: local.Leave}), nil
}
