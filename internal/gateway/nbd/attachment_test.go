package nbd

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestAttachmentBytes(t *testing.T) {
	const golden = "0000000000000007" + "ab0000000000000000000000000000cd" + "0000000000000102" + "00000003"
	a := Attachment{Volume: 7, ID: atoll.UUID{0: 0xab, 15: 0xcd}, Generation: 0x102, ReadOnly: true, Recorded: true}
	p := appendAttachment(nil, a)
	if got, ok := parseAttachment(p); hex.EncodeToString(p) != golden || !ok || got != a {
		t.Errorf("%x is read as %+v, %t", p, got, ok)
	}
	for _, bad := range [][]byte{nil, p[1:], make([]byte, attachBytes), append(p[:attachBytes-1:attachBytes-1], 32)} {
		if _, ok := parseAttachment(bad); ok {
			t.Errorf("%x is taken", bad)
		}
	}
}

// Only the refusal of a fenced attachment is final, not that of a primary that has left.
func TestDetachedCrossesTheWire(t *testing.T) {
	for _, sent := range []error{ErrDetached, atoll.ErrFenced} {
		err := fmt.Errorf("open: %w", sent)
		rep := optionError(err)
		got := newServerError("open", rep, tagged(err, rep))
		if !errors.Is(got, atoll.ErrFenced) || errors.Is(got, ErrDetached) != (sent == ErrDetached) {
			t.Errorf("%v arrives as %v", sent, got)
		}
	}
}

// Only ErrReconnect says that a change had no effect, not any conflict.
func TestReconnectCrossesTheWire(t *testing.T) {
	for _, sent := range []error{ErrReconnect, atoll.ErrConflict} {
		got := newServerError("write", errno(sent), tagged(sent, errno(sent)))
		if !errors.Is(got, atoll.ErrConflict) || errors.Is(got, ErrReconnect) != (sent == ErrReconnect) {
			t.Errorf("%v arrives as %v", sent, got)
		}
	}
}

func FuzzAttachment(f *testing.F) {
	f.Add(appendAttachment(nil, Attachment{Volume: 1, ID: atoll.UUID{1}, Release: true}))
	f.Fuzz(func(t *testing.T, p []byte) {
		if a, ok := parseAttachment(p); ok && !bytes.Equal(appendAttachment(nil, a), p) {
			t.Errorf("%x is read as %+v", p, a)
		}
	})
}
