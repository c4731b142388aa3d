package e2e_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	ssoSecret   = "secret-of-the-client"
	ssoPassword = "password-at-the-provider"
)

// glewlwyd is Debian's OpenID Connect provider, on loopback and with a database of its own.
type glewlwyd struct {
	t      *testing.T
	origin string
	admin  *http.Client
	stop   func()
}

const glewlwydConfig = `port=%[1]d
bind_address="127.0.0.1"
external_url="http://127.0.0.1:%[1]d"
login_url="login.html"
api_prefix="api"
static_files_path="%[2]s/webapp/"
static_files_mime_types=({extension=".html" mime_type="text/html"}, {extension=".css" mime_type="text/css"},
  {extension=".js" mime_type="application/javascript"}, {extension=".json" mime_type="application/json"})
log_mode="console"
log_level="DEBUG"
cookie_secure=0
session_key="GLEWLWYD"
admin_scope="g_admin"
profile_scope="g_profile"
user_module_path="/usr/lib/glewlwyd/user"
user_middleware_module_path="%[2]s/empty"
client_module_path="/usr/lib/glewlwyd/client"
user_auth_scheme_module_path="%[2]s/empty"
plugin_module_path="/usr/lib/glewlwyd/plugin"
hash_algorithm="SHA512"
database={type="sqlite3" path="%[2]s/db"}
`

// startGlewlwyd starts a provider whose client "atoll" may return to the consoles of the servers.
func startGlewlwyd(t *testing.T, servers ...*server) *glewlwyd {
	t.Helper()
	need(t, "glewlwyd", "sqlite3")
	dir, port := tempDir(t), freePorts(t, 1)
	run(t, "sqlite3", filepath.Join(dir, "db"), "PRAGMA synchronous=OFF", ".read /usr/share/dbconfig-common/data/glewlwyd/install/sqlite3",
		`UPDATE g_user_module_instance SET gumi_parameters = json_set(gumi_parameters, '$."data-format".groups', json('{"multiple":true,"read":true,"write":true}'))`)
	// Glewlwyd follows no link out of its folder, and Debian's config.json is a link to a directory.
	run(t, "sh", "-ec", `cd "$0"; mkdir empty; cp -rL /usr/share/glewlwyd/webapp .; rm -r webapp/config.json; cp /usr/share/glewlwyd/templates/config.json webapp`, dir)
	must(t, os.WriteFile(filepath.Join(dir, "conf"), fmt.Appendf(nil, glewlwydConfig, port, dir), 0o600))

	var log syncBuffer
	cmd := exec.Command("glewlwyd", "--config-file", filepath.Join(dir, "conf"))
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = environ(dir), &log, &log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	jar, _ := cookiejar.New(nil) // It has no error to return.
	g := &glewlwyd{t: t, origin: fmt.Sprint("http://127.0.0.1:", port), stop: func() { _ = cmd.Process.Kill(); <-ended }}
	g.admin = &http.Client{Jar: jar, Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	t.Cleanup(func() {
		if g.stop(); t.Failed() {
			fmt.Fprintf(t.Output(), "log of Glewlwyd:\n%s\n", log.tail(30))
		}
	})
	eventually(t, "Glewlwyd answers", func() bool {
		select {
		case <-ended:
			t.Fatal("Glewlwyd has ended")
		default:
		}
		return g.try("POST", "auth/", params{"username": "admin", "password": "password"}) == nil
	})
	g.configure(servers)
	return g
}

func (g *glewlwyd) configure(servers []*server) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(g.t, err)
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	must(g.t, err)
	claim := func(name, property string) params {
		return params{"name": name, "user-property": property, "type": "string", "mandatory": true, "on-demand": false, "scope": []string{}}
	}
	g.call("POST", "mod/plugin/", params{"module": "oidc", "name": "oidc", "display_name": "OIDC", "parameters": params{
		"iss": g.issuer(), "jwt-type": "rsa", "jwt-key-size": "256", "subject-type": "public",
		"key":  string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
		"cert": string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})),

		"access-token-duration": 3600, "refresh-token-duration": 86400, "code-duration": 600, "refresh-token-rolling": true, "refresh-token-one-use": "always",
		"auth-type-code-enabled": true, "auth-type-refresh-enabled": true, "pkce-allowed": true, "pkce-required": true,
		"claims": []params{claim("groups", "groups"), claim("preferred_username", "username")},
	}})
	for _, scope := range []string{"profile", "email", "offline_access"} {
		g.call("POST", "scope/", params{"name": scope, "display_name": scope, "description": scope, "password_required": true, "password_max_age": 0, "scheme": params{}})
	}
	var uris []string
	for _, s := range servers {
		uris = append(uris, "http://"+s.api()+"/console/sso/callback")
	}
	g.call("POST", "client/", params{
		"client_id": "atoll", "name": "Atoll", "enabled": true, "confidential": true, "password": ssoSecret, "redirect_uri": uris, "scope": []string{},
		"authorization_type": []string{"code", "refresh_token"}, "token_endpoint_auth_method": []string{"client_secret_basic"},
	})
}

func (g *glewlwyd) issuer() string { return g.origin + "/api/oidc" }

// try makes a call of Glewlwyd's API as its administrator.
func (g *glewlwyd) try(method, path string, body params) error {
	r, err := http.NewRequest(method, g.origin+"/api/"+path, strings.NewReader(js(body)))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	resp, err := g.admin.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s %s", method, path, resp.Status, text)
	}
	return nil
}

func (g *glewlwyd) call(method, path string, body params) {
	g.t.Helper()
	must(g.t, g.try(method, path, body))
}

func glewlwydUser(name, group string) params {
	return params{"username": name, "name": name, "enabled": true, "groups": []string{group}, "scope": []string{"openid", "profile", "email", "offline_access", "g_profile"}}
}

func (g *glewlwyd) addUser(name, group string) {
	g.t.Helper()
	user := glewlwydUser(name, group)
	user["password"] = ssoPassword
	g.call("POST", "user/", user)
}

func (g *glewlwyd) setGroup(name, group string) {
	g.t.Helper()
	g.call("PUT", "user/"+name, glewlwydUser(name, group))
}

// glewlwydStep does the next thing that Glewlwyd's pages ask of a person, and reports whether the browser has left them.
const glewlwydStep = `((origin, user, password) => {
  if (location.origin !== origin) return globalThis.leavingForProvider !== true
  const shown = selector => [...document.querySelectorAll(selector)].filter(e => e.checkVisibility() && !e.disabled)
  const button = text => shown('button').find(e => e.textContent.trim() === text)
  const empty = shown('#username, #password').find(e => !e.value)
  if (empty) {
    empty.focus()
    document.execCommand('insertText', false, empty.id === 'username' ? user : password)
    return false
  }
  const next = shown('#loginbut')[0] ?? shown('input[type=checkbox]:not(:checked)')[0] ?? button('Continue') ?? button('Grant access')
  if (next && !next.dataset.pressed) {
    next.dataset.pressed = 'yes'
    setTimeout(() => delete next.dataset.pressed, 5000) // React may use the element for the next page.
    next.click()
  }
  return false
})(%s)`

// signIn logs in and consents at the provider's pages, where leave sends the browser.
func (g *glewlwyd) signIn(b *browser, user string, leave func()) {
	g.t.Helper()
	b.send("Network.clearBrowserCookies", nil, nil)
	b.eval(`globalThis.leavingForProvider = true`, nil)
	leave()
	for began, left := time.Now(), false; !left; time.Sleep(100 * time.Millisecond) {
		_ = b.tryEval(fmt.Sprintf(glewlwydStep, js(g.origin, user, ssoPassword)), &left) // Evaluation fails while the document is being replaced.
		if time.Since(began) > browserPatience() {
			var page string
			b.eval(`location.href + '\n' + document.body.innerText`, &page)
			g.t.Fatalf("%s cannot sign in at %s\n%s", user, page, b.takeFaults())
		}
	}
	b.takeFaults() // The provider's pages are not the console's.
}
