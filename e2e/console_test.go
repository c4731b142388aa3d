package e2e_test

import (
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The plain user of the console's tests.
const (
	plainUser     = "alice"
	plainPassword = "correct horse"
)

// Every page and action of the console works in a real browser. The cases share one server and one
// browser. Each creates what it needs under names of its own, so that it can also run alone.
func TestConsole(t *testing.T) {
	need(t, chromium)
	port := freePorts(t, 2)
	s := startServer(t, "--redis", fmt.Sprint("127.0.0.1:", port), "--s3", fmt.Sprint("127.0.0.1:", port+1))
	s.addUser(plainUser, plainPassword)
	b := newBrowser(t, s)

	b.run("empty", consoleEmpty) // first, while there are no media
	b.run("login", consoleLogin)
	b.run("keyboard", consoleKeyboard)
	b.run("users", consoleUsers)
	b.run("rights", consoleRights)
	b.run("administration", consoleAdministration)
	b.run("lists", consoleLongList)
	b.run("connect", consoleConnect)
	b.run("names", consoleOddNames)
	b.run("object-versions", consoleObjectVersions)
	b.run("algorithms", consoleAlgorithms)
	for _, user := range []string{plainUser, "root"} {
		if user == "root" && !tiertest.FullSize() {
			continue
		}
		b.runAs(user, "volume-"+user, consoleVolume)
		b.runAs(user, "s3-"+user, consoleS3)
		b.runAs(user, "bulk-"+user, consoleBulk)
		b.runAs(user, "files-"+user, consoleFiles)
		b.runAs(user, "history-"+user, consoleFileHistory)
	}
	for _, user := range []string{"root", plainUser} {
		b.runAs(user, "overview-"+user, consoleOverview)
		b.runAs(user, "keys-"+user, consoleKeys)
	}
	b.run("nodes", consoleNodes)
	b.run("events", consoleEvents)
	b.run("mirrors", consoleMirrors)
	b.run("remotes", consoleRemotes)
	b.runAs(plainUser, "grants", consoleGrants)
	b.runAs(plainUser, "bucket-rules", consoleBucketRules)
	b.runAs(plainUser, "roles", consoleRoles)
	b.run("viewer", consoleViewer)
	b.run("busy", func(b *browser) { lookAtAllPages(b, "busy") })
	b.run("degraded", consoleDegraded) // last: it leaves the browser at another server
}

// call makes a call of the control API as the browser's user, and decodes the answer into out
// unless that is nil.
func (b *browser) call(procedure string, request params, out any) {
	b.t.Helper()
	b.eval(fmt.Sprintf(`import('/web/lib/api.js').then(api => api.call(%s))`, js(procedure, request)), out)
}

// create creates a medium that the browser's user owns.
func (b *browser) create(kind, name string) {
	b.t.Helper()
	request := params{"kind": kind, "name": name}
	if kind == "volume" {
		request["sizeBytes"] = 64 << 20
	}
	b.call("VolumeService/CreateVolume", request, nil)
}

// putFile stores a file. Its address is NAME:/PATH, percent-encoded.
func (b *browser) putFile(address, content string) {
	b.t.Helper()
	b.eval(fmt.Sprintf(`import('/web/lib/api.js').then(api => api.request(%s))`, js("PUT", "/fs/"+address+"?parents", params{"body": content})), nil)
}

// wantFile checks what a link to a file leads to. An empty want means that there is no such file.
func (b *browser) wantFile(address, want string) {
	b.t.Helper()
	var got string
	b.eval(fmt.Sprintf(`fetch(%s).then(r => r.status === 404 ? '' : r.text())`, js("/fs/"+address)), &got)
	if got != want {
		b.t.Errorf("%s has %q, want %q", address, got, want)
	}
}

func (s *server) addUser(name, password string) {
	s.t.Helper()
	if r := command(s.t, s.env, password+"\n", s.program, "user", "add", name, "--server", s.socket()); r.code != 0 {
		s.t.Fatalf("add user %s: %s", name, r.err)
	}
}

// redisAddr returns the address that the server was told to serve Redis at.
func (s *server) redisAddr() string {
	for i, arg := range s.args {
		if arg == "--redis" {
			return s.args[i+1]
		}
	}
	return ""
}

// lookAtAllPages follows every link of the navigation.
func lookAtAllPages(b *browser, situation string) {
	b.t.Helper()
	var addresses []string
	b.eval(`[...document.querySelectorAll('a.nav')].map(a => a.getAttribute('href'))`, &addresses)
	for _, address := range append(addresses, "#account") {
		b.open(address)
		b.seeNo("cannot be shown")
		name := address[1:]
		if name == "" {
			name = "overview"
		}
		b.look(situation + "-" + name)
	}
}
