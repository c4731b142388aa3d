package mimei_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The doors that the Go client does not use, byte for byte.
func TestDoorsLiterally(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	h := p.text("MMOpen", sid, p.text("MMCreate", sid, "", "", "x", 2, 0), "")
	socket := func(path string, kind int) func(string) string {
		c, err := p.dial(path, "")
		if err != nil {
			t.Fatal(err)
		}
		return func(msg string) string {
			p.must(nil, c.SetReadDeadline(time.Now().Add(patience)))
			p.must(nil, c.WriteMessage(kind, []byte(msg)))
			got, reply, err := c.ReadMessage()
			if err != nil || got != kind {
				t.Fatalf("%s: a message of kind %d, %v", msg, got, err)
			}
			return string(reply)
		}
	}
	talk := func(door string, say func(string) string, script [][2]string) {
		for _, line := range script {
			if got := say(strings.ReplaceAll(line[0], "@", h)); !regexp.MustCompile("^(" + line[1] + ")$").MatchString(got) {
				t.Errorf("%s: %s is answered by %s, want %s", door, line[0], got, line[1])
			}
		}
	}
	hprose := [][2]string{
		{`z`, `Fa\d+\{.*s5"Login".*\}z`},
		{`Cs5"Login"a3{s4"anna"s6"secret"s6"byname"}z`, `Rm2\{(s3"sid"s40"\w{40}"|s3"uid"s27".{27}"){2}\}z`},
		{`Cs3"Set"a3{s40"@"ukm1{s2"中文"a4{1d1.5;b2"ab"r3;}}}z`, `Rnz`},
		{`Cs3"Get"a2{s40"@"uk}z`, `Rm1\{s2"中文"a4\{1d1.5;b2"ab"s2"中文"\}\}z`},
		{`Cs3"Del"a2{s40"@"uk}Cs3"Get"a2{s40"@"uk}z`, `R1Rnz`},
		{`Cs3"Get"a2{s2"no"uk}z`, `Es\d+"ErrSession: .*"z`},
		{`Cs3"Get"a2{s40"@`, `Es\d+"ErrArg: .*"z`},
	}
	ws := socket("/ws/", websocket.BinaryMessage)
	talk("/ws/", func(msg string) string {
		reply, ok := strings.CutPrefix(ws("\x00\x00\x01\x02"+msg), "\x00\x00\x01\x02")
		if !ok {
			t.Errorf("%q is the answer to another call", reply)
		}
		return reply
	}, hprose)
	talk("/webapi/", func(msg string) string { return p.browse("POST", "/webapi/", msg).text }, hprose)
	talk("/mimei/ws", socket("/mimei/ws", websocket.TextMessage), [][2]string{
		{`{"id":1,"call":"Set","args":["@","k",[1,1.0,{"$bytes":"/w=="}]]}`, `\{("id":1,?|"result":null,?){2}\}`},
		{`{"id":"b","call":"Get","args":["@","k"]}`, `\{("id":"b",?|"result":\[1,1.0,\{"\$bytes":"/w=="\}\],?){2}\}`},
		{`{"id":3,"call":"Get","args":["no","k"]}`, `\{("id":3,?|"error":\{.*"code":"ErrSession".*\},?){2}\}`},
		{`{"id":`, `\{("id":null,?|"error":\{.*"code":"ErrArg".*\},?){2}\}`},
	})
}
