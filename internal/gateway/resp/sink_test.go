package resp

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A walk without output stops when its stream ends.
func TestEndedStreamStopsItsWalk(t *testing.T) {
	d, err := db.OpenMemory(db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Abort()
	tx, key, walked := d.Enter(), []byte("z"), 0
	for i := range 1000 {
		tx.ZPut(key, []byte(strconv.Itoa(i)), 1, 0)
	}
	tx.Leave()
	err = d.Snapshot(t.Context(), func(ctx context.Context, s *db.Snapshot) error {
		ctx, end := context.WithCancel(ctx)
		defer end()
		k := &sink{c: &conn{db: &opened{Database: Database{DB: d}}}, ctx: ctx, snapshot: s, beat: time.Now().Add(time.Hour), began: true}
		return k.run(&command{commandRow: commandRow{run: func(_ *conn, tx *db.Tx, _ [][]byte) {
			_ = tx.ZRanks(key, 0, -1, false, func([]byte, db.Score) bool { end(); walked++; return true })
		}}}, nil)
	})
	if !errors.Is(err, context.Canceled) || walked > 100 {
		t.Errorf("%v after %d members", err, walked)
	}
}
