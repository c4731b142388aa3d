package nbd

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/gateway/nbd/nbdtest"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// anyExport opens an empty device under any name.
type anyExport struct{ nbd.Exports }

func (anyExport) Release(nbd.Device) {}

func (anyExport) Stat(context.Context, string) (nbd.Info, error) {
	return nbd.Info{Size: locate.MinBytes}, nil
}

func (anyExport) Open(context.Context, string) (nbd.Device, nbd.Info, error) {
	return nbdtest.NewMemory(locate.MinBytes), nbd.Info{Size: locate.MinBytes}, nil
}

func TestLookupEndsWithItsDevice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := nbd.Serve(nbd.Options{Exports: anyExport{}})
		defer server.Close()
		gateway, primary := net.Pipe()
		go server.ServeConn(primary)
		c, err := nbd.Dial(t.Context(), "nbd://127.0.0.1/disk1", nbd.DialOptions{
			DialContext: func(context.Context, string, string) (net.Conn, error) { return gateway, nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		locations := locate.NewClient(nil, slog.New(slog.DiscardHandler))
		defer locations.Close()
		f := &remoteDevice{Client: c, set: &followers{s: &Frontend{env: new(frontend.Env)}}, life: t.Context()}
		f.replica.attachment = new(nbd.Attachment)
		f.replica.Reader = locations.Reader(catalog.Process{}, func(ctx context.Context) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		begun := time.Now()
		time.AfterFunc(time.Second, func() { _ = primary.Close() })
		if f.readReplica(make([]byte, locate.MinBytes), 0) || time.Since(begun) != time.Second {
			t.Errorf("the read has ended after %v, want a failure with the device's after 1s", time.Since(begun))
		}
	})
}
