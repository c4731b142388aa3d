package mimei

import (
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// absent is a cluster that does not answer. Other methods than these panic.
type absent struct{ Backend }

func (absent) Visit(context.Context, Kind, string, uint64) (*Visit, error) {
	return nil, atoll.ErrUnavailable
}
func (absent) Login(context.Context, string, string) (User, error) { return User{}, atoll.ErrDenied }
func (absent) Register(context.Context, string, string) error      { return atoll.ErrDenied }
func (absent) User(context.Context, string) (User, error)          { return User{}, atoll.ErrUnavailable }
func (absent) Cluster(context.Context) (Cluster, error)            { return Cluster{}, atoll.ErrUnavailable }

// serviceOf returns a service that is closed with the test.
func serviceOf(t testing.TB, b Backend) *Service {
	s := Open(Options{Backend: b, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// A request takes no more memory than a few times its length, and what a million values take.
func TestHostileRequests(t *testing.T) {
	tiertest.Standard(t)
	s, ctx := serviceOf(t, absent{}), t.Context()
	hprose := func(text string) []byte { return s.hprose(ctx, []byte(text)) }
	json := func(text string) []byte { return s.message(ctx, websocket.TextMessage, []byte(text))[0] }
	packed := func(text string) []byte { return s.message(ctx, websocket.BinaryMessage, []byte(text))[0] }
	long, rep := strings.Repeat("x", 1<<20), strings.Repeat
	text := `s1048576"` + long + `"`
	many := "[" + rep("{},", 4<<20) + "0]"
	raw := `{"call":"Login","args":[` + rep(`{"$raw":"0:1048576"},`, 300) + `0]}`
	for name, c := range map[string]struct {
		door func(string) []byte
		text string
		want string
	}{
		"lists that promise much":    {hprose, `Cs5"Login"` + rep("a200000{", 90) + long, "ErrArg"},
		"a class of many fields":     {hprose, `Cs5"Login"a1{c1"C"100000{` + rep("e", 100000) + "}" + rep("o0{", 90), "ErrArg"},
		"a list as a key":            {hprose, `Cs5"Login"a2{` + text + "m1{a50{" + rep("r1;", 50) + "}1}}z", "ErrArg"},
		"a text again and again":     {hprose, `Cs5"Login"a301{` + text + rep("r1;", 300) + "}z", "ErrTooLarge"},
		"a field again and again":    {hprose, `Cs5"Login"a300{c1"C"1{` + text + "}" + rep("o0{1}", 300) + "}z", "ErrTooLarge"},
		"many values":                {hprose, `Cs5"Login"a8000000{` + rep("n", 8000000) + "}z", "ErrTooLarge"},
		"many values in JSON":        {json, many, "ErrTooLarge"},
		"many values in a passport":  {json, `{"call":"Login","args":["` + base64.RawURLEncoding.EncodeToString([]byte(many)) + "." + rep("A", 86) + `"]}`, "ErrAuth"},
		"many values in a new user":  {json, `{"call":"Register","args":["` + many + `"]}`, "ErrTooLarge"},
		"the same bytes in each one": {packed, fmt.Sprintf("\x00\x00%s%s%s", []byte{byte(len(raw) >> 8), byte(len(raw))}, raw, long), "ErrArg"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		reply := c.door(c.text)
		runtime.ReadMemStats(&after)
		if took := (after.TotalAlloc - before.TotalAlloc) >> 20; took > 200 || !strings.Contains(string(reply), c.want) {
			t.Errorf("%s: %d MiB for %d KiB; %.200q, want %s", name, took, len(c.text)>>10, reply, c.want)
		}
	}
	if reply := hprose(rep(`Cs6"GetVar"a2{es5"calls"}`, 2000) + "z"); !strings.Contains(string(reply), "ErrTooLarge") {
		t.Errorf("many calls in one message are answered by %d bytes", len(reply))
	}
}

// A fault in a call ends its connection, not the server.
func TestFaultOnASocket(t *testing.T) {
	server := httptest.NewServer(serviceOf(t, nil).Handler(false))
	defer server.Close()
	c, _, err := websocket.DefaultDialer.DialContext(t.Context(), "ws"+strings.TrimPrefix(server.URL, "http")+"/mimei/ws", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.WriteMessage(websocket.TextMessage, []byte(`{"call":"Login","args":["a","b"]}`)); err != nil {
		t.Fatal(err)
	}
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	if _, reply, err := c.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseAbnormalClosure) {
		t.Errorf("%s, %v", reply, err)
	}
}

// Whatever comes as JSON is answered by JSON.
func FuzzMessage(f *testing.F) {
	f.Add([]byte(`{"id":1,"call":"Zadd","args":["","k",{"score":1,"member":{"$bytes":"/w=="}}]}`))
	f.Add([]byte(`{"id":[{}],"call":"GetVarByContext","args":["","mminfo",{"arg0":1.5}]}`))
	f.Add([]byte(`{"call":"Register","args":["{\"name\":\"a\",\"password\":1}"]}`))
	f.Add([]byte(`{"id":` + strings.Repeat("[", 200) + strings.Repeat("]", 200) + `}`))
	s := serviceOf(f, absent{})
	f.Fuzz(func(t *testing.T, text []byte) {
		reply := s.message(t.Context(), websocket.TextMessage, text)
		if _, err := value.Unmarshal(reply[0]); err != nil {
			t.Errorf("%q is answered by %q: %v", text, reply, err)
		}
	})
}
