package mimei_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// page is what a browser gets, after all redirects.
type page struct {
	*http.Response
	text string
}

// browse sends a request with the names and values of headers.
func (p *place) browse(method, path, body string, headers ...string) page {
	p.t.Helper()
	r, err := http.NewRequestWithContext(p.t.Context(), method, p.url(path), strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := client.Do(r)
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Fatal(err)
	}
	return page{resp, string(text)}
}

// runs reports whether a browser would run the scripts of a page.
func (g page) runs() bool {
	policy := g.Header.Get("Content-Security-Policy")
	return !strings.HasPrefix(policy, "sandbox") || strings.Contains(policy, "allow-scripts")
}

// No script finds a session, or a handle, in the address of its page.
func TestPagesLearnNoSession(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	sid, _ := p.user("anna")
	site, other := p.text("MMCreate", sid, "", "", "site", 3, 0), p.text("MMCreate", sid, "", "", "other", 3, 0)
	for _, mid := range []string{site, other} {
		p.do("FSMkDir", sid, mid, "/d")
		p.do("MFSetData", p.text("MFOpenByPath", sid, mid, "/d/a.html", 0x42), "<script></script>", 0)
	}
	file := p.text("MFOpenByPath", sid, site, "/d/a.html", 0)
	for _, path := range []string{"/mm/" + site + "/d/a.html?sid=" + sid, "/mf?mmsid=" + file} {
		if g := p.browse("GET", path, ""); g.StatusCode != 200 || g.runs() {
			t.Errorf("%s: %s, %v", path, g.Status, g.Header)
		}
	}
	for _, accept := range []string{"*/*", "text/html"} {
		if g := p.browse("GET", "/mm/"+site+"/d?sid="+sid, "", "Accept", accept); !strings.Contains(g.text, "a.html") || strings.Contains(g.text, sid) {
			t.Errorf("list for %s: %s", accept, g.text)
		}
	}

	// A browser is led to an address that is good for reading this medium, and no more.
	g := p.browse("GET", "/mm/"+site+"/d/a.html?x=1&sid="+sid, "", "Accept", "text/html,*/*")
	at := g.Request.URL
	if g.text != "<script></script>" || !g.runs() || at.RawQuery != "x=1" || strings.Contains(at.Path, sid) {
		t.Fatalf("%v: %s, %v", at, g.Status, g.Header)
	}
	ticket, _, _ := strings.Cut(strings.TrimPrefix(at.Path, "/mm/"), "@")
	for path, want := range map[string]int{
		"/mm/" + ticket + "@" + site + "/d/":     200,
		"/mm/" + ticket + "@" + other + "/d/":    401,
		"/mm/" + ticket[4:] + "@" + site + "/d/": 401,
		"/mm/" + other + "/d/?sid=" + ticket:     401,
		"/mm/" + file + "/d/?sid=" + sid:         400,
		"/mm/" + site + "/d/":                    404,
	} {
		if g := p.browse("GET", path, ""); g.StatusCode != want {
			t.Errorf("%s: %s, want %d", path, g.Status, want)
		}
	}
	p.do("Logout", sid)
	if g := p.browse("GET", at.Path, ""); g.StatusCode != 401 {
		t.Errorf("after the session: %s", g.Status)
	}
}

// dial opens a WebSocket, for a page if there is an origin.
func (p *place) dial(path, origin string) (*websocket.Conn, error) {
	head := http.Header{}
	if origin != "" {
		head.Set("Origin", origin)
	}
	c, _, err := websocket.DefaultDialer.DialContext(p.t.Context(), "ws://"+p.addr+path, head)
	if err == nil {
		p.t.Cleanup(func() { _ = c.Close() })
	}
	return c, err
}
