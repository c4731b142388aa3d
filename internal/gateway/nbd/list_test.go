package nbd

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"
)

// heldLists answers no LIST before it is released.
type heldLists struct {
	*shelf
	begun, release chan struct{}
}

func (h heldLists) List(context.Context) ([]ExportInfo, error) {
	h.begun <- struct{}{}
	<-h.release
	return nil, nil
}

func TestListsAreLimited(t *testing.T) {
	sh, _ := newShelf("disk", 1<<20)
	held := heldLists{sh, make(chan struct{}, maxLists+1), make(chan struct{})}
	_, uri := serveUnix(t, sh, "disk", Options{Exports: held, OpenTimeout: 100 * time.Millisecond})
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(held.release)
	for range maxLists {
		w := rawConn(t, uri, bothFlags)
		clients.Go(func() { w.want(repAck, optList, "") })
		<-held.begun
	}
	_, err := List(t.Context(), uri, DialOptions{})
	if err == nil || !strings.Contains(err.Error(), "other clients are listing") {
		t.Errorf("one more list has got %v", err)
	}
}
