package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// People sign in at a real provider with a real browser, and lose access by what happens there. The steps follow each other.
func TestSingleSignOn(t *testing.T) {
	tiertest.Extended(t)
	need(t, chromium)
	needRoot(t)
	s, fresh := startServer(t, "--disk", tempDir(t)), newServer(t)
	g := startGlewlwyd(t, s, fresh)
	for name, group := range map[string]string{"olga": "ops", "uma": "staff", "gus": "guests", "local": "ops"} {
		g.addUser(name, group)
	}
	s.addUser("local", plainPassword)
	if r := s.setProvider(g, "wrong"); r.code == 0 || !strings.Contains(r.err, "refuses the client") {
		t.Errorf("a wrong secret: %+v", r)
	}
	if r := s.setProvider(g, ssoSecret); r.code != 0 || !strings.Contains(r.out, "/console/sso/callback") {
		t.Fatalf("set the provider: %+v", r)
	}
	s.doctorSays("accepts the client secret")

	b := newBrowser(t, s)
	b.mu.Lock()
	b.origins = append(b.origins, "http://127.0.0.1:") // The provider and the terminals have other ports.
	b.mu.Unlock()
	b.expectRefusals(true)
	signOnAtTheConsole(b, g)
	olga, uma := signOnFromTerminals(b, g)
	signOnRemoval(b, g, uma)
	signOnRestores(b, g, olga, fresh)

	t.Log("local users log in while the provider is down")
	g.stop()
	b.visit(s)
	b.logOut()
	b.click("Sign in with Team")
	b.see("the identity provider gives no usable answer")
	b.logIn("local", plainPassword)
	s.doctorSays("single sign-on does not work")
	if strings.Contains(s.log.String()+s.atoll("sso", "show", "-o", "json")+s.atoll("events"), ssoSecret) {
		t.Error("the client secret is shown")
	}
}

func (s *server) setProvider(g *glewlwyd, secret string) result {
	return command(s.t, s.env, secret+"\n", s.program, "sso", "set", "--server", s.socket(), "--issuer", g.issuer(), "--client-id", "atoll", "--new-secret",
		"--console-url", "http://"+s.api(), "--admins", "ops", "--users", "staff", "--label", "Team", "--recheck", "5s")
}

func (s *server) doctorSays(text string) {
	s.t.Helper()
	if out := strings.Join(strings.Fields(s.try("doctor").out), " "); !strings.Contains(out, text) {
		s.t.Errorf("doctor does not say %q: %s", text, out)
	}
}

func consoleSignIn(b *browser, g *glewlwyd, user string) {
	b.t.Helper()
	b.logOut()
	g.signIn(b, user, func() { b.click("Sign in with Team") })
}

func signOnAtTheConsole(b *browser, g *glewlwyd) {
	b.see("Sign in with Team")
	b.look("login-sso")
	consoleSignIn(b, g, "gus")
	b.see(`"gus" is in no group that may use this cluster`)
	consoleSignIn(b, g, "local")
	b.see(`the name "local" is not available`)
	b.load("#users")
	consoleSignIn(b, g, "olga")
	b.seeIn("#page", "Users", "olga", "local")
	b.seeIn("#page", "single sign-on")
	b.seeNo("gus")
	b.load("#account")
	b.seeIn("#page", "Signs in at")
	b.seeNo("Change password")
	b.load("#sso?state=paste-x&code=one%0Atwo")
	b.see("This address has no code")
	b.load("#sso?state=console-x&code=x")
	b.see("This sign-in did not begin in this tab")
	b.load("")
}

// terminal is a person's machine, which has no credential but the saved login.
type terminal struct {
	s   *server
	env []string
}

func (m terminal) try(args ...string) result { return command(m.s.t, m.env, "", m.s.program, args...) }

func (m terminal) atoll(args ...string) string {
	m.s.t.Helper()
	r := m.try(args...)
	if r.code != 0 {
		m.s.t.Fatalf("atoll %s: %+v", strings.Join(args, " "), r)
	}
	return r.out
}

// terminalSignIn runs "atoll login" on a new machine, and returns that and the command's output. With paste, the
// machine has no browser.
func terminalSignIn(b *browser, g *glewlwyd, user string, paste bool, flags ...string) (terminal, string) {
	t := b.t
	t.Helper()
	m := terminal{b.s, environ(tempDir(t), "ATOLL_SERVER="+b.origin())}
	if !paste {
		m.env = append(m.env, "BROWSER=true") // The test opens the URL that the command prints.
	}
	var out, messages syncBuffer
	cmd := exec.CommandContext(t.Context(), b.s.program, append([]string{"login"}, flags...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = m.env, &out, &messages
	stdin, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	var url []string
	eventually(t, "atoll login prints a URL", func() bool {
		url = regexp.MustCompile(`(http://\S+)\n`).FindStringSubmatch(messages.String())
		return url != nil
	})
	g.signIn(b, user, func() { b.send("Page.navigate", params{"url": url[1]}, nil) })
	if paste {
		b.see("Paste this code")
		b.look("login-code")
		var code string
		b.eval(`document.querySelector('.cmd code').textContent`, &code)
		_, err = stdin.Write([]byte(code + "\r\n"))
		must(t, err)
	} else {
		b.see("You can close this page")
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("atoll login: %v: %s", err, messages.String())
	}
	b.load("")
	return m, out.String()
}

func signOnFromTerminals(b *browser, g *glewlwyd) (olga, uma terminal) {
	t := b.t
	olga, out := terminalSignIn(b, g, "olga", false)
	if !strings.Contains(out, "signed in as olga (administrator)") {
		t.Errorf("atoll login says %q", out)
	}
	uma, _ = terminalSignIn(b, g, "uma", true)
	if users := olga.atoll("user", "ls"); !regexp.MustCompile(`uma +sso +yes +no`).MatchString(users) {
		t.Errorf("users:\n%s", users)
	}
	if r := uma.try("sso", "show"); r.code == 0 {
		t.Errorf("a user sees the provider's settings: %+v", r)
	}

	other, password := terminalSignIn(b, g, "uma", false, "--print")
	if other.try("ls").code == 0 {
		t.Error("--print has saved the login")
	}
	other.env = append(other.env, "ATOLL_USER=uma", "ATOLL_PASSWORD="+strings.TrimSpace(password))
	other.atoll("ls")
	return olga, uma
}

func signOnRemoval(b *browser, g *glewlwyd, uma terminal) {
	t, s := b.t, b.s
	t.Log("a person who leaves the group loses the mount and the console")
	dir := tempDir(t)
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) }) // A mount remains only after a failure.
	uma.atoll("fs", "create", "photos")
	uma.atoll("mount", "photos", dir)
	must(t, os.WriteFile(filepath.Join(dir, "before"), []byte("kept"), 0o644))
	consoleSignIn(b, g, "uma")
	b.seeIn("#shell", "uma")
	b.load("#medium/photos")
	b.see("atoll login --server")
	b.seeNo("--user")
	g.setGroup("uma", "guests")
	eventually(t, "uma is suspended", func() bool { return strings.Contains(s.try("user", "ls").err, "uma is suspended") })
	if r := uma.try("ls"); r.code == 0 || !strings.Contains(r.err, `run "atoll login" again`) {
		t.Errorf("a suspended user lists media: %+v", r)
	}
	eventually(t, "the mount is cut off", func() bool {
		return command(t, s.env, "", "timeout", "-s", "KILL", "20", "sh", "-c", `echo x >"$0/after" && sync "$0/after"`, dir).code != 0
	})
	uma.atoll("umount", "--force", dir)
	b.see("Your session has ended")
	uma.atoll("logout")
	if r := uma.try("logout"); !strings.Contains(r.err, "no login is saved") {
		t.Errorf("a second logout: %+v", r)
	}

	t.Log("Glewlwyd answers about a deleted user with status 500, so the grace period applies")
	g.setGroup("uma", "staff")
	uma, _ = terminalSignIn(b, g, "uma", false)
	if got := uma.atoll("fs", "cat", "photos:/before"); got != "kept" {
		t.Errorf("after the return, the file has %q", got)
	}
	g.call("DELETE", "user/uma", nil)
	s.atoll("sso", "set", "--grace", "5s")
	eventually(t, "uma is refused", func() bool { return uma.try("ls").code != 0 })
	s.atoll("sso", "set", "--grace", "1h")
}

func signOnRestores(b *browser, g *glewlwyd, olga terminal, fresh *server) {
	t, s := b.t, b.s
	t.Log("a store brings users back bound to their accounts, but without rights")
	store, key, meta := filepath.Join(s.dir, "store"), filepath.Join(s.dir, "key"), filepath.Join(s.dir, "meta")
	s.atoll("remote", "keygen", key)
	s.atoll("remote", "add", "vault", store, "--key-file", key)
	s.atoll("remote", "copy", "vault", "photos")
	eventually(t, "the description is stored", func() bool {
		found, _ := filepath.Glob(filepath.Join(store, "clusters", "*", "*"))
		return len(found) > 0
	})
	fresh.start()
	fresh.atoll("remote", "add", "vault", store, "--key-file", key)
	if r := fresh.try("remote", "restore", "vault", "--all"); r.code != 0 || !strings.Contains(r.out+r.err, "the identity provider") {
		t.Errorf("restore: %+v", r)
	}
	fresh.atoll("cluster", "resume", "--yes")
	isAdmin := func() bool {
		return slices.ContainsFunc(fresh.accounts(), func(a accountJSON) bool { return a.Name == "olga" && a.Admin })
	}
	if r := fresh.try("user", "ls"); isAdmin() || !strings.Contains(r.err, "olga is suspended") {
		t.Errorf("restored users: %+v", r)
	}
	if r := fresh.setProvider(g, ssoSecret); r.code != 0 {
		t.Fatal(r.err)
	}
	b.visit(fresh)
	consoleSignIn(b, g, "olga")
	if b.seeIn("#shell", "olga"); !isAdmin() {
		t.Error("olga has not got her role back")
	}

	t.Log("a backup of the catalog has the settings and the logins, but not the secret")
	eventually(t, "olga works", func() bool { return olga.try("ls").code == 0 })
	s.atoll("cluster", "backup", meta)
	s.stop()
	must(t, os.RemoveAll(s.data))
	s.atoll("cluster", "restore", meta, "--data", s.data)
	s.start()
	s.doctorSays("the client secret is missing")
	if r := olga.try("ls"); !strings.Contains(r.err, "access is paused") {
		t.Errorf("before the review: %+v", r)
	}
	eventually(t, "access is resumed", func() bool { return s.try("cluster", "resume", "--yes").code == 0 })
	olga.atoll("ls")
	if r := command(t, s.env, ssoSecret, s.program, "sso", "set", "--new-secret", "--server", s.socket()); r.code != 0 {
		t.Fatal(r.err)
	}
	s.doctorSays("accepts the client secret")
	olga.atoll("logout", "--all")
}
