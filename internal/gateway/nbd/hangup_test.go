package nbd

import (
	"context"
	"testing"
	"time"
)

// stuckOpens ends an open only with its context.
type stuckOpens struct {
	*shelf
	begun chan struct{}
}

func (s stuckOpens) Open(ctx context.Context, _ string) (Device, Info, error) {
	s.begun <- struct{}{}
	<-ctx.Done()
	return nil, Info{}, ctx.Err()
}

func TestHangupEndsWaitForOpen(t *testing.T) {
	sh, _ := newShelf("disk", 1<<20)
	stuck := stuckOpens{sh, make(chan struct{}, 1)}
	s, uri := serveUnix(t, sh, "disk", Options{Exports: stuck, OpenTimeout: time.Hour})
	w := rawConn(t, uri, bothFlags)
	w.send(optGo, nameBody("disk"))
	<-stuck.begun
	if err := w.nc.Close(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the connection ends", func() bool { return len(s.Connections()) == 0 })
}
