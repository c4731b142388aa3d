package nbd

import (
	"bytes"
	"encoding/hex"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// goldenExchange returns a request of a protocol and its answer.
func goldenExchange(t testing.TB, protocol string) []byte {
	text, err := os.ReadFile("testdata/v1." + protocol)
	if err != nil {
		t.Fatal(err)
	}
	p, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// replayExchange decodes a request, sends it to a peer that replies with the rest of p, and returns what was sent.
func replayExchange(p []byte) (r drainRequest, sent []byte, state gatewayState, err error) {
	in, out := bytes.NewReader(p), new(bytes.Buffer)
	if r, err = readDrainRequest(in); err == nil {
		state = r.exchange(struct {
			io.Reader
			io.Writer
		}{in, out})
	}
	return r, out.Bytes(), state, err
}

func TestSettleGolden(t *testing.T) {
	golden := goldenExchange(t, "settle")
	request := golden[: len(golden)-1 : len(golden)-1]
	want := drainRequest{Gateway: atoll.UUID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}, RelayFor: 0x107}
	if r, sent, state, err := replayExchange(golden); err != nil || r != want || !bytes.Equal(sent, request) || state != gatewayBusy {
		t.Errorf("request %+v, sent as %x, reply %d: %v", r, sent, state, err)
	}
	for reply, want := range map[string]gatewayState{"": gatewaySilent, "\x01": gatewayDrained, "\x02": gatewayClosed, "\x04": gatewaySilent} {
		if _, _, state, _ := replayExchange(append(request, reply...)); state != want {
			t.Errorf("reply %q is read as %d, want %d", reply, state, want)
		}
	}
}

func FuzzSettle(f *testing.F) {
	f.Add(goldenExchange(f, "settle"))
	f.Fuzz(func(t *testing.T, p []byte) {
		if _, sent, state, err := replayExchange(p); err == nil && (!bytes.HasPrefix(p, sent) || state > gatewayBusy) {
			t.Errorf("%x is sent as %x, with the reply %d", p, sent, state)
		}
	})
}
