package http

import (
	"encoding/xml"
	"fmt"
	"io"
	nethttp "net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	exclusiveLock = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype><owner><href>me &amp; I</href></owner></lockinfo>`
	finderAgent   = "WebDAVFS/3.0.0 (03008000) Darwin/23.0.0 (arm64)"
	windowsAgent  = "Microsoft-WebDAV-MiniRedir/10.0.19045"
)

// davClient sends requests below /fs/ and fails the test on another status than the wanted.
type davClient struct {
	*testing.T
	base, user, agent string
}

func (c davClient) do(want int, method, path, body string, headers ...string) (string, nethttp.Header) {
	c.Helper()
	r, err := nethttp.NewRequestWithContext(c.Context(), method, c.base+files.Prefix+path, strings.NewReader(body))
	no(c, err)
	if c.user != "" {
		r.SetBasicAuth(c.user, "")
	}
	r.Header.Set("User-Agent", c.agent)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	if r.Header.Get("X-Expected-Entity-Length") != "" {
		r.ContentLength = -1
	}
	resp, err := (&nethttp.Transport{DisableKeepAlives: true}).RoundTrip(r)
	no(c, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	no(c, err)
	if resp.StatusCode != want {
		c.Fatalf("%s %.80s %.200q: %d, want %d: %s", method, path, headers, resp.StatusCode, want, text)
	}
	return string(text), resp.Header
}

func (c davClient) to(want int, method, from, to string, headers ...string) {
	c.Helper()
	c.do(want, method, from, "", append(headers, "Destination", c.base+files.Prefix+to)...)
}

// lock returns the header If for a new lock.
func (c davClient) lock(want int, path string, headers ...string) string {
	c.Helper()
	_, h := c.do(want, "LOCK", path, exclusiveLock, headers...)
	return "(" + h.Get("Lock-Token") + ")"
}

func (c davClient) has(path, want string) {
	c.Helper()
	if got, _ := c.do(200, "GET", path, ""); got != want {
		c.Errorf("%s has %q, want %q", path, got, want)
	}
}

func (c davClient) members(path string) (hrefs []string) {
	c.Helper()
	text, _ := c.do(207, "PROPFIND", path, "", "Depth", "1")
	var answer struct {
		Hrefs []string `xml:"response>href"`
	}
	no(c, xml.Unmarshal([]byte(text), &answer))
	for _, href := range answer.Hrefs[1:] {
		hrefs = append(hrefs, strings.TrimPrefix(href, answer.Hrefs[0]))
	}
	slices.Sort(hrefs)
	return hrefs
}

func (c davClient) lists(path string, want ...string) {
	c.Helper()
	if got := c.members(path); !slices.Equal(got, want) {
		c.Errorf("%s lists %q, want %q", path, got, want)
	}
}

func (c davClient) contains(text string, parts ...string) {
	c.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			c.Errorf("no %s in %s", part, text)
		}
	}
}

func (c davClient) properties(path, names string) string {
	c.Helper()
	text, _ := c.do(207, "PROPFIND", path, `<propfind xmlns="DAV:"><prop>`+names+`</prop></propfind>`, "Depth", "0")
	return text
}

func setProperties(list string) string {
	return `<D:propertyupdate xmlns:D="DAV:" xmlns:Z="urn:schemas-microsoft-com:"><D:set><D:prop>` + list + `</D:prop></D:set></D:propertyupdate>`
}

func TestWebDAV(t *testing.T) {
	b := &shelf{}
	_, base := serveShelf(t, b)
	direct := b.now.Attach(fs.ClientOptions{})
	defer direct.Close()
	for name, run := range map[string]func(davClient, *fs.Client){
		"api": apiKeepsItsMeaning, "names": davNames, "finder": likeFinder, "windows": likeWindows, "replace": davReplace,
		"locks": davLocks, "bounds": davBounds, "stored": davStoredProperties, "large": davLargeDirectory,
	} {
		t.Run(name, func(t *testing.T) {
			c := davClient{T: t, base: base, user: "alice"}
			c.do(201, "MKCOL", "now/"+name, "")
			run(c, direct)
		})
	}
}

func apiKeepsItsMeaning(c davClient, _ *fs.Client) {
	c.do(201, "PUT", "now:/api/a/f?parents", "f")
	c.do(201, "PUT", "now:/api/b/g?parents", "g")
	c.do(409, "DELETE", "now:/api/a", "")
	c.do(409, "DELETE", "now:/api/a/", "", "Depth", "infinity")
	c.do(409, "MKCOL", "now:/api/a", "")
	c.do(404, "MKCOL", "now:/api/no/a", "")
	c.to(409, "MOVE", "now:/api/a", "now:/api/b")
	c.to(409, "MOVE", "now:/api/a/f", "now:/api/b/g", "Overwrite", "F")
	c.to(201, "COPY", "now:/api/a", "now:/api/b")
	c.lists("now:/api/b", "f", "g")
	c.to(201, "MOVE", "now:/api/b/f", "now:/api/b/g")
	c.do(404, "PUT", "now/api:/x?parents", "a mistaken name")
	c.to(404, "COPY", "now:/api/a", "now/api:/x")
	c.do(400, "COPY", "now/api/a", "", "Destination", "now/api/relative")
	c.agent = "script/1 neon/0.32 webdav"
	c.do(409, "DELETE", "now:/api/a/", "")
	c.agent = "rclone/v1.60.1"
	c.do(405, "MKCOL", "now:/api/a/", "")
	c.do(204, "DELETE", "now:/api/a/", "")
	c.lists("now:/api/", "b/")
}

func davNames(c davClient, direct *fs.Client) {
	odd := []string{"%FF%3F%23%25", "a%20b&%3C", "dir:/", "mail@host"}
	c.do(201, "MKCOL", "now/names/dir:/", "")
	for _, name := range []string{odd[0], odd[1], "dir:/f", odd[3]} {
		c.do(201, "PUT", "now/names/"+name, name)
		c.has("now/names/"+name, name)
		c.has("now:/names/"+name, name)
	}
	c.lists("now/names", odd...)
	c.do(404, "PROPFIND", "now/names/mail@host/x", "", "Depth", "0")
	c.do(409, "PUT", "now/names/mail@host/x", "")
	c.do(400, "GET", "now/names/..%2Fx", "")

	for name, to := range map[string]string{"file": "f", "up": "..", "lost": "nothing", "loop": "loop", "through": "f/x"} {
		c.do(201, "PUT", "now:/names/dir:/"+name, to, files.HeaderType, files.TypeSymlink)
	}
	dir, err := direct.Walk(fs.Root, "names/dir:")
	no(c, err)
	_, err = direct.Make(dir.Ino, "fifo", fs.Make{Mode: syscall.S_IFIFO | 0o600})
	no(c, err)
	c.lists("now/names/dir:/", "f", "file")
	c.to(403, "MOVE", "now/names/dir:/file", "now/names/dir:/f")
	c.to(403, "MOVE", "now/names/dir:/file", "now/names/dir:/file")
	_, h := c.do(200, "HEAD", "now/names/dir:/file", "")
	c.do(204, "PUT", "now/names/dir:/file", "through the link", "If-Match", h.Get("ETag"))
	c.has("now/names/dir:/f", "through the link")

	c.lists("", "now/")
	c.do(404, "PROPFIND", "._now", "", "Depth", "0")
	c.agent = finderAgent
	c.do(403, "PUT", ".DS_Store", "")
	c.do(405, "MKCOL", "now/", "")
	c.do(405, "MKCOL", "", "")
}

// likeFinder makes the requests of Apple's webdavfs for saving a file under a temporary name.
func likeFinder(c davClient, _ *fs.Client) {
	c.agent = finderAgent
	for path, want := range map[string]string{"": "1, 2", "now/": "1, 2", "now@old/": "1"} {
		if _, h := c.do(200, "OPTIONS", path, ""); h.Get("DAV") != want {
			c.Errorf("%q has the classes %q, want %q", path, h.Get("DAV"), want)
		}
	}
	var quota struct {
		Free int64 `xml:"response>propstat>prop>quota-available-bytes"`
	}
	c.do(204, "PATCH", "now:/finder?quota&bytes=1048576&files=0", "")
	no(c, xml.Unmarshal([]byte(c.properties("now/finder/", "<quota-available-bytes/><quota-used-bytes/><quota/><quotaused/>")), &quota))
	if quota.Free != 1<<20 {
		c.Errorf("%d bytes are free below a quota of 1 MiB", quota.Free)
	}
	c.do(201, "PUT", "now/finder/doc", "old")
	onDoc := c.lock(200, "now/finder/doc", "Depth", "0", "Timeout", "Second-600")
	c.do(201, "PUT", "now/finder/tmp", "")
	onTemp := c.lock(200, "now/finder/tmp", "Depth", "0")
	c.do(400, "PUT", "now/finder/tmp", "ne", "If", onTemp, "X-Expected-Entity-Length", "3")
	c.has("now/finder/tmp", "")
	c.do(204, "PUT", "now/finder/tmp", "new", "If", onTemp, "X-Expected-Entity-Length", "3")
	text, _ := c.do(200, "LOCK", "now/finder/doc", "", "If", onDoc, "Timeout", "Second-600")
	c.contains(text, "<D:href>me &amp; I</D:href>", "<D:lockroot><D:href>/fs/now/finder/doc<")
	c.to(423, "MOVE", "now/finder/tmp", "now/finder/doc", "If", onTemp)
	c.to(204, "MOVE", "now/finder/tmp", "now/finder/doc", "If", onTemp, "If", onDoc) // The request has no Overwrite header.
	c.has("now/finder/doc", "new")
	c.do(201, "PUT", "now/finder/tmp", "its lock has ended")
	c.do(204, "DELETE", "now/finder/doc", "", "If", onDoc)
	c.do(201, "PUT", "now/finder/doc", "")
}

func likeWindows(c davClient, direct *fs.Client) {
	c.agent = windowsAgent
	const when = "Sat, 26 Apr 2008 20:38:50 GMT"
	c.lists("now@old")
	c.do(201, "PUT", "now/windows/f", "")
	held := c.lock(200, "now/windows/f", "Timeout", "Infinite, Second-4100000000")
	change := setProperties("<Z:Win32LastModifiedTime>" + when + "</Z:Win32LastModifiedTime><Z:Win32FileAttributes>00000020</Z:Win32FileAttributes>")
	davClient{c.T, c.base, "bob", c.agent}.do(423, "PROPPATCH", "now/windows/f", change)
	text, _ := c.do(207, "PROPPATCH", "now/windows/f", change) // Like Office, this sends no token.
	c.contains(text, "200 OK")
	c.contains(c.properties("now/windows/f", "<getlastmodified/>"), when)
	c.do(204, "PUT", "now/windows/f", "text", "If", held)
	c.do(204, "UNLOCK", "now/windows/f", "", "Lock-Token", strings.Trim(held, "(<>)"))
	c.to(201, "COPY", "now/windows/f", "now/windows/g")
	text, _ = c.do(207, "PROPFIND", "now/windows/g", "", "Depth", "0")
	c.contains(text, ">00000020<", "<D:getcontentlength>4<", "<D:creationdate>")
	if strings.Contains(text, when) || strings.ContainsAny(text, "\n\t") {
		c.Errorf("the old time, or white space, is in %s", text)
	}
	c.do(204, "PUT", "now/windows/g", "", "X-OC-Mtime", "1000000000")
	if a, err := direct.Walk(fs.Root, "windows/g"); err != nil || a.Mtime != 1e9*int64(time.Second) {
		c.Errorf("X-OC-Mtime gave the time %d, %v", a.Mtime, err)
	}
	c.do(204, "PUT", "now/windows/g", "", "X-OC-Mtime", "1000000000.25")
	if a, err := direct.Walk(fs.Root, "windows/g"); err != nil || a.Mtime != 1e18+25e7 {
		c.Errorf("a fractional X-OC-Mtime gave the time %d, %v", a.Mtime, err)
	}
	c.do(400, "PUT", "now/windows/g", "", "X-OC-Mtime", "1.5m3")
}

func davReplace(c davClient, direct *fs.Client) {
	c.do(201, "PUT", "now:/replace/a/b/f?parents", "f")
	c.do(201, "PUT", "now:/replace/c/g?parents", "g")
	c.do(201, "PUT", "now:/replace/link", "a", files.HeaderType, files.TypeSymlink)
	for _, method := range []string{"COPY", "MOVE"} {
		for _, pair := range [][2]string{{"a/b", "a"}, {"a/b/f", "a"}, {"a", "a/b/new"}, {"a", "a/"}, {"link/b/f", "a"}, {"a/b", "link/b"}} {
			c.to(403, method, "now/replace/"+pair[0], "now/replace/"+pair[1])
		}
		c.to(403, method, "now/replace/a", "now/")
		c.to(403, method, "now/", "now/replace/new")
		c.to(409, method, "now/replace/a", "now/replace/no/a")
		c.to(412, method, "now/replace/a", "now/replace/c", "Overwrite", "F")
		c.to(400, method, "now/replace/a", "now/replace/c", "Overwrite", "no")
		c.to(400, method, "now/replace/a", "now/replace/c", "Depth", "1")
		c.do(400, method, "now/replace/a", "")
	}
	c.to(404, "MOVE", "now/replace/a", "other:/a")
	c.do(400, "DELETE", "now/replace/a", "", "Depth", "0")
	for _, file := range []string{"now/replace/a/b/f", "now:/replace/a/b/f"} {
		c.do(400, "PUT", file, "x", "Content-Range", "bytes 1-1/2")
		c.do(400, "PUT", file, "x", "Range", "bytes=1-")
	}
	c.has("now/replace/a/b/f", "f")

	source, err := direct.Walk(fs.Root, "replace/a")
	no(c, err)
	no(c, direct.SetFlags(source.Ino, fs.Immutable))
	c.to(403, "MOVE", "now/replace/a", "now/replace/c")
	c.has("now/replace/c/g", "g")
	no(c, direct.SetFlags(source.Ino, 0))

	c.do(201, "PUT", "now:/replace/a/b/second", "")
	c.do(204, "PATCH", "now:/replace/c?quota&bytes=0&files=2", "")
	c.to(507, "COPY", "now/replace/a", "now/replace/c/g")
	c.lists("now/replace/c", "g") // A copy that fails replaces nothing, and leaves nothing.
	c.has("now/replace/c/g", "g")
	c.to(204, "COPY", "now/replace/a", "now/replace/c")
	c.lists("now/replace/c", "b/")
	c.to(204, "COPY", "now/replace/a", "now/replace/c", "Depth", "0")
	c.lists("now/replace/c")
	c.lists("now/replace", "a/", "c/")
}

func davLocks(c davClient, _ *fs.Client) {
	bob, root := davClient{T: c.T, base: c.base, user: "bob"}, davClient{T: c.T, base: c.base}
	c.do(201, "PUT", "now:/locks/other", "other")
	c.do(201, "MKCOL", "now/locks/d", "")
	held := c.lock(201, "now/locks/d/f")
	c.has("now/locks/d/f", "")
	for _, base := range []string{"now/locks/", "now:/locks/"} { // Locks apply to the HTTP API too.
		c.do(423, "PUT", base+"d/f", "x")
		c.do(423, "PATCH", base+"d/f", "x", "Content-Range", "bytes 0-0/1")
		c.do(423, "DELETE", base+"d?all", "")
		c.to(423, "MOVE", base+"d", base+"e")
		c.to(423, "MOVE", base+"other", base+"d/f")
		c.to(423, "COPY", base+"other", base+"d/f")
	}
	c.to(201, "MOVE", "now:/locks/d/f", "now:/locks/d/f", "If", held) // This move keeps the lock.
	c.lock(423, "now/locks")
	c.do(201, "PUT", "now/locks/d/f2", "a longer name is not below it")
	bob.do(423, "PUT", "now/locks/d/f", "x", "If", held)
	bob.do(412, "LOCK", "now/locks/d/f", "", "If", held)
	bob.do(403, "UNLOCK", "now/locks/d/f", "", "Lock-Token", strings.Trim(held, "()"))
	c.do(409, "UNLOCK", "now/locks/other", "", "Lock-Token", strings.Trim(held, "()"))
	c.do(412, "PUT", "now/locks/other", "x", "If", held)

	onDir := c.lock(200, "now/locks/d", "Depth", "0")
	c.do(204, "PUT", "now/locks/d/f2", "no member comes or goes")
	c.do(423, "PUT", "now/locks/d/new", "")
	c.lock(423, "now/locks/d/new")
	c.do(423, "DELETE", "now/locks/d/f2", "")
	c.do(201, "PUT", "now/locks/d/new", "", "If", "</fs/now:/locks/d/> "+onDir)
	root.do(204, "UNLOCK", "now/locks/d", "", "Lock-Token", strings.Trim(onDir, "()"))
	c.to(201, "MOVE", "now/locks/d", "now/locks/e", "If", "<http://host/fs/now/locks/d/f> "+held)
	c.do(204, "PUT", "now/locks/e/f", "locks do not move")

	// A lock that is granted during an upload keeps that out.
	body, upload := io.Pipe()
	r, err := nethttp.NewRequestWithContext(c.Context(), "PUT", c.base+"/fs/now/locks/other", body)
	no(c, err)
	r.Header.Set("Expect", "100-continue") // The body is then read only after the first check.
	status := make(chan int)
	go func() {
		resp, err := (&nethttp.Transport{DisableKeepAlives: true, ExpectContinueTimeout: time.Hour}).RoundTrip(r)
		if err != nil {
			close(status)
			return
		}
		resp.Body.Close()
		status <- resp.StatusCode
	}()
	_, err = upload.Write([]byte("late"))
	no(c, err)
	held = c.lock(200, "now/locks/other")
	no(c, upload.Close())
	if got := <-status; got != 423 {
		c.Errorf("an upload over a new lock: %d", got)
	}
	c.has("now/locks/other", "other")
	c.do(204, "DELETE", "now/locks", "", "If", held)
}

func davBounds(c davClient, _ *fs.Client) {
	for _, depth := range []string{"infinity", ""} {
		text, _ := c.do(403, "PROPFIND", "now/bounds", "", "Depth", depth)
		c.contains(text, "propfind-finite-depth")
	}
	c.do(400, "PROPFIND", "now/bounds", "", "Depth", "2")
	for body, want := range map[string]int{
		setProperties("<Z:a>" + strings.Repeat("x", maxXMLBytes) + "</Z:a>"):                        413,
		setProperties(strings.Repeat("<Z:a/>", maxXMLNodes)):                                        413,
		setProperties(strings.Repeat("<Z:a>", maxXMLDepth) + strings.Repeat("</Z:a>", maxXMLDepth)): 413,
		setProperties(`<a xmlns="` + strings.Repeat("x", maxXMLNamespace+1) + `"/>`):                413,
		`<!DOCTYPE a [<!ENTITY e "x">]>` + setProperties("<Z:a/>"):                                  400,
		setProperties("<Z:1a/>"): 400,
		setProperties(""):        400,
		exclusiveLock:            400,
		"":                       400,
	} {
		c.do(want, "PROPPATCH", "now/bounds", body)
	}
	half := strings.Repeat("x", fs.MaxAttrValue/2)
	c.do(207, "PROPPATCH", "now/bounds", setProperties("<Z:a>"+half+"</Z:a>"))
	c.do(507, "PROPPATCH", "now/bounds", setProperties("<Z:b>"+half+"</Z:b>"))
	c.do(413, "LOCK", "now/bounds/f", strings.Replace(exclusiveLock, "me", strings.Repeat("x", maxLockComment), 1))
	c.do(400, "LOCK", "now/bounds/f", strings.Replace(exclusiveLock, "write", "read", 1))
	c.do(400, "LOCK", "now/bounds/f", "")
	c.do(400, "PUT", "now/bounds/f", "", "If", "(")
	c.do(413, "PUT", "now/bounds/f", "", "If", strings.Repeat("(<a>)", maxConditions+1))
	c.lists("now/bounds")
}

func davStoredProperties(c davClient, direct *fs.Client) {
	const golden = `{"version":1,"properties":[{"space":"urn:schemas-microsoft-com:","name":"a","lang":"de","xml":"1 &lt; 2"}]}`
	dir, err := direct.Walk(fs.Root, "stored")
	no(c, err)
	c.do(207, "PROPPATCH", "now/stored", setProperties(`<Z:a xml:lang="de">1 &lt; 2</Z:a>`))
	for refused, status := range map[string]string{"<D:getetag/>": "403", "<D:quota-used-bytes/>": "403", "<Z:Win32LastModifiedTime>soon</Z:Win32LastModifiedTime>": "409"} {
		text, _ := c.do(207, "PROPPATCH", "now/stored", setProperties("<Z:a>changed</Z:a>"+refused))
		c.contains(text, "HTTP/1.1 "+status, "HTTP/1.1 424")
	}
	if value, err := direct.GetXattr(dir.Ino, propertiesXattr); err != nil || string(value) != golden {
		c.Errorf("stored as %s, %v", value, err)
	}
	for _, damaged := range []string{"{", strings.Replace(golden, "1 &lt; 2", "</a><a>", 1), strings.Replace(golden, `"a"`, `"a b"`, 1)} {
		no(c, direct.SetXattr(dir.Ino, propertiesXattr, []byte(damaged), 0))
		c.lists("now/stored")
	}
}

func davLargeDirectory(c davClient, direct *fs.Client) {
	dir, err := direct.Walk(fs.Root, "large")
	no(c, err)
	var want []string
	for i := range 2 * batch {
		want = append(want, fmt.Sprintf("%04d", i))
		_, err := direct.Make(dir.Ino, want[i], fs.Make{Mode: syscall.S_IFREG | 0o644})
		no(c, err)
	}
	c.lists("now/large", want...)
}
