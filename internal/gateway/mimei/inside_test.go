package mimei

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// Every kind of error means something to clients.
func TestErrorsAreKnown(t *testing.T) {
	for _, kind := range atoll.Kinds() {
		if e := convert(fmt.Errorf("open it: %w", kind)); e.Code == mimei.ErrInternal {
			t.Errorf("%v is a fault of the server", kind)
		}
	}
	for _, code := range mimei.Codes() {
		e := mimei.ParseError((&mimei.Error{Code: code, Text: "a: b"}).Error())
		if e.Text != "a: b" || !errors.Is(e, code) || status(code) < 400 {
			t.Errorf("%v became %v", code, e)
		}
	}
}

// Sessions end when nobody uses them.
func TestIdleSessionsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := Open(Options{Idle: time.Hour, Log: slog.New(slog.DiscardHandler)})
		defer s.Close()
		used, err := s.begin(&session{guest: true})
		if err != nil {
			t.Fatal(err)
		}
		idle, err := s.begin(&session{guest: true})
		if err != nil {
			t.Fatal(err)
		}
		for range 4 {
			time.Sleep(20 * time.Minute)
			synctest.Wait()
			if _, err := s.Call(t.Context(), "SessionInfo", []any{used.Sid}); err != nil {
				t.Errorf("a session in use has ended: %v", err)
			}
		}
		if _, err := s.Call(t.Context(), "SessionInfo", []any{idle.Sid}); !errors.Is(err, mimei.ErrSession) {
			t.Errorf("an idle session: %v", err)
		}
	})
}

// Ids never change: clients have stored them.
func TestIds(t *testing.T) {
	if id := midOf("uid", "app", "ext", "mark"); id != "L7I8o6BDIRi7caTCx3e251Zely8" {
		t.Errorf("mid %s", id)
	}
	if id := macidOf(5, []byte(strings.Repeat("s", sumLen))); id != "hXrUdPHpWHTPV-lz3h1Jj6L_VEQ" {
		t.Errorf("macid %s", id)
	}
	for _, size := range []int64{0, 1, macPiece - 1, macPiece, macPiece + 1, 77*macPiece + 5} {
		pieces := (size + macPiece - 1) / macPiece
		if got := contentSize(size + pieces*sumLen); got != size {
			t.Errorf("%d bytes are read as %d", size, got)
		}
	}
}

// A stream of Redis is part of a database's digest, and no export leaves it out in silence.
func TestStreamsCount(t *testing.T) {
	ctx := t.Context()
	d, err := db.OpenMemory(db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close(context.Background())
	sum := func() string {
		b, err := (&Visit{DB: d}).sum(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	empty := sum()
	err = d.Update(ctx, func(tx *db.Tx) error {
		s, err := tx.Entries([]byte("log"), true)
		if err == nil {
			s.Add(db.StreamID{Ms: 1}, [][]byte{[]byte("a"), []byte("b")})
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if sum() == empty {
		t.Error("a database with a stream has the digest of an empty one")
	}
	if err := (&exporter{}).keys(ctx, d, nil); !errors.Is(err, mimei.ErrUnsupported) {
		t.Errorf("export of a stream: %v", err)
	}
}
