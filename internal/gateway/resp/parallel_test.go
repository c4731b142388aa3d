package resp

import (
	"bytes"
	"context"
	"runtime/debug"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

func TestFaultAtStartOfTurnEndsOnlyTheConnection(t *testing.T) {
	d, err := db.OpenMemory(db.Options{Clock: func() int64 {
		if bytes.Contains(debug.Stack(), []byte("(*batchPart).run")) {
			panic("fault")
		}
		return 1
	}})
	if err != nil {
		t.Fatal(err)
	}
	until := func(what string, done func() bool) { // The sweeper may have the database.
		for deadline := time.Now().Add(time.Minute); !done(); {
			if time.Now().After(deadline) {
				t.Fatal("still waiting for " + what)
			}
		}
	}

	l := loopWithLateThread(&narrowSocket{})
	c := &conn{l: l}
	part := &batchPart{o: &opened{Database: Database{DB: d}}, conns: []*conn{c}}
	until("the fault", func() bool { part.run(l); return part.fault != nil })
	part.report(l)
	if part.finishLast(l); !c.closed {
		t.Error("the connection is open")
	}
	var tx *db.Tx
	until("the next turn", func() bool { tx = d.TryEnter(); return tx != nil })
	tx.Leave()
	if err := d.Close(context.Background()); err != nil {
		t.Error(err)
	}
}
