package mimei_test

import (
	"strings"
	"testing"
)

// Any page shows files; those of the origins that are listed call, too.
func TestOrigins(t *testing.T) {
	const friend, stranger = "https://app.example", "https://app.example.org"
	p := newPlace(t)
	p.args = append(p.args, "--mimei-origins", friend)
	p.run()
	t.Cleanup(p.stop)
	root := p.root()
	site := p.text("MMCreate", root, "", "", "site", 3, 0x07276705)
	file := p.text("MFOpenByPath", root, site, "/a.js", 0x42)
	p.do("MFOpenByPath", root, "mmroot", "/a.js", 0x42)
	p.do("MMSetRight", root, "mmroot", "", 0x07276705)
	for _, c := range []struct {
		method, path, origin string
		status               int
		readers              string
	}{
		{"GET", "/mm/" + site + "/a.js", "", 200, ""}, // a link, an image
		{"GET", "/mm/" + site + ":cur/a.js", "null", 200, "*"},
		{"GET", "/mf?mmsid=" + file, stranger, 200, "*"},
		{"GET", "/mm/mmroot/a.js", stranger, 200, ""}, // anybody can guess it
		{"GET", "/mm/mmroot/a.js", friend, 200, friend},
		{"GET", "/getvar?name=ver", "", 403, ""},
		{"GET", "/getvar?name=ver", friend, 200, friend},
		{"GET", "/getvar?name=context_ppt", friend, 403, friend},
		{"POST", "/mimei/Login", stranger, 403, ""},
		{"POST", "/mimei/Login", "null", 403, ""},
		{"POST", "/mimei/Login", friend, 200, friend},
		{"POST", "/webapi/", stranger, 403, ""},
		{"POST", "/webapi/", friend, 200, friend},
		{"OPTIONS", "/mimei/Login", stranger, 403, ""},
		{"OPTIONS", "/mimei/Login", friend, 204, friend},
	} {
		g := p.browse(c.method, c.path, "", "Origin", c.origin, "Sec-Fetch-Site", "cross-site")
		if readers := g.Header.Get("Access-Control-Allow-Origin"); g.StatusCode != c.status || readers != c.readers {
			t.Errorf("%v: %s for %q: %s", c, g.Status, readers, strings.TrimSpace(g.text))
		}
	}
	for _, path := range []string{"/ws/", "/mimei/ws"} {
		for origin, may := range map[string]bool{friend: true, stranger: false, "null": false} {
			if _, err := p.dial(path, origin); (err == nil) != may {
				t.Errorf("%s for %s: %v", path, origin, err)
			}
		}
	}
}
