package mux

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func golden(t testing.TB) []byte {
	p, err := os.ReadFile("testdata/v1.frames")
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestGoldenFrames(t *testing.T) {
	r, written := bufio.NewReader(bytes.NewReader(golden(t))), []byte(nil)
	for _, want := range []frame{{kindOpen, 7, 0, []byte("{}")}, {kindData, 7, 0, []byte("PING\r\n")},
		{kindCredit, 7, 64 << 10, nil}, {kindFinish, 7, 0, nil}, {kindClose, 7, 0, nil}} {
		if got, err := readFrame(r); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, %v, want %v", got, err, want)
		}
		written = want.append(written)
	}
	if !bytes.Equal(written, golden(t)) {
		t.Errorf("wrote %x", written)
	}
}

// runOn returns the error of a link that receives input.
func runOn(input []byte) error {
	a, b := net.Pipe()
	go func() {
		b.Write(input)
		b.Close()
	}()
	return New(a, Options{Accept: func(*Stream, []byte) bool { return true }}).Run()
}

func TestBadFramesEndTheLink(t *testing.T) {
	open, data := frame{kind: kindOpen, stream: 1}, frame{kind: kindData, stream: 1, payload: make([]byte, maxPayload)}
	for name, frames := range map[string][]frame{
		"unknown kind":      {{kind: 9}},
		"long payload":      {{kind: kindData, credit: maxPayload + 1}},
		"reused number":     {open, open},
		"no credit":         {open, data, data, data, data, data},
		"data after finish": {open, {kind: kindFinish, stream: 1}, data},
	} {
		var input []byte
		for _, f := range frames {
			input = f.append(input)
		}
		if err := runOn(input); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzLink(f *testing.F) {
	f.Add(golden(f))
	f.Fuzz(func(t *testing.T, input []byte) {
		if err := runOn(input); !errors.Is(err, atoll.ErrCorrupt) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrClosedPipe) {
			t.Error(err)
		}
	})
}
