package resp

import (
	"bytes"
	"context"
	"runtime/debug"
	"testing"

	"github.com/atollstore/atoll/internal/medium/db"
)

func TestFaultAtStartOfTurnEndsOnlyTheConnection(t *testing.T) {
	d, err := db.OpenMemory(db.Options{Clock: func() int64 {
		if bytes.Contains(debug.Stack(), []byte("(*turn).run")) {
			panic("fault")
		}
		return 1
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(context.Background())
	tx := d.Enter() // All turns have the same Tx.
	tx.Leave()

	l := loopWithLateThread(&narrowSocket{})
	c := &conn{l: l}
	turn := &turn{o: &opened{Database: Database{DB: d}}, conns: []*conn{c}}
	for turn.fault == nil { // The sweeper may have the database.
		turn.run(l)
	}
	defer tx.Leave() // The fault has left the database locked.
	turn.report(l)
	if turn.finishLast(l); !c.closed {
		t.Error("the connection is open")
	}
}
