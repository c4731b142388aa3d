package e2e_test

import (
	"fmt"
	"testing"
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
	s := startServer(t, "--redis", fmt.Sprint("127.0.0.1:", freePorts(t, 1)))
	s.addUser(plainUser, plainPassword)
	b := newBrowser(t, s)

	b.run("empty", consoleEmpty) // first, while there are no media
	b.run("login", consoleLogin)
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
