package resp_test

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
	"github.com/atollstore/atoll/internal/medium/db"
)

// startExpiring returns a server whose hash h has the field "stays", and loses another one with
// each turn of db0.
func startExpiring(t *testing.T) *ours {
	const fields, first = 500, 1_000_000
	var now, step atomic.Int64
	now.Store(first - 1)
	d, err := db.OpenMemory(db.Options{Clock: func() int64 { return now.Add(step.Load()) }})
	if err != nil {
		t.Fatal(err)
	}
	o := startOurs(t)
	o.shelf.put("db0", d)
	err = d.Update(t.Context(), func(tx *db.Tx) error {
		_, err := tx.HSet([]byte("h"), []byte("stays"), db.Raw([]byte("1")))
		for i := int64(0); i < fields && err == nil; i++ {
			_, err = tx.HSetUntil([]byte("h"), strconv.AppendInt(nil, i, 10), db.Raw(nil), first+i)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	step.Store(1)
	return o
}

// Fields that expire while their hash is on its way are no change that keeps it at the source.
func TestHashMovesWhileFieldsExpire(t *testing.T) {
	wantReplies(t, startExpiring(t).Client, "MOVE h 1 -> 1\nEXISTS h -> 0\nSELECT 1 -> OK\nHGET h stays -> 1")

	o, target := startExpiring(t), startOurs(t)
	_, own, _ := strings.Cut(o.addr, ":")
	_, port, _ := strings.Cut(target.addr, ":")
	o.Want("-ERR key", "MIGRATE", "127.0.0.1", own, "h", "0", "120000", "REPLACE") // The only copy must stay.
	o.Want("OK", "MIGRATE", "127.0.0.1", port, "h", "0", "120000")
	o.Want("0", "EXISTS", "h")
	target.Want("1", "HGET", "h", "stays")
}

// A hash whose expiring fields are all overdue goes as a plain one, while their removal goes on.
func TestMigrateWithOverdueFields(t *testing.T) {
	target, o := rdbtest.Start(t, rdbtest.Redis(t), nil), startClocked(t)
	set := []string{"HSETEX", "h", "PX", "5", "FIELDS", "3000"}
	for i := range 3000 {
		set = append(set, strconv.Itoa(i), "v")
	}
	o.Must(set...)
	o.Run("HSET h stays 1")
	o.now.Add(5)
	o.Want("OK", "MIGRATE", "127.0.0.1", target.Port, "h", "0", "120000")
	o.Want("0", "EXISTS", "h")
	target.Want("[stays 1]", "HGETALL", "h")
}
