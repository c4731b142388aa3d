package auth_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// localUser is a client on loopback whose sockets belong to an account.
type localUser struct {
	t   *testing.T
	s   *server.Server
	uid int
}

func (u localUser) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), u.uid, -1) })
		return err
	}}
	return d.DialContext(ctx, network, addr)
}

// redis returns the replies to some commands.
func (u localUser) redis(addr string, commands ...string) string {
	c, err := u.dial(u.t.Context(), "tcp", addr)
	clienttest.NoError(u.t, err)
	defer c.Close()
	clienttest.NoError(u.t, c.SetDeadline(time.Now().Add(time.Minute)))
	clienttest.Succeeds(u.t)(io.WriteString(c, strings.Join(commands, "\r\n")+"\r\nQUIT\r\n"))
	replies, err := io.ReadAll(c)
	clienttest.NoError(u.t, err)
	return string(replies)
}

// http returns the headers and the body of an answer. The URL may hold a login.
func (u localUser) http(method, url, body string) string {
	r, err := http.NewRequestWithContext(u.t.Context(), method, url, strings.NewReader(body))
	clienttest.NoError(u.t, err)
	r.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: u.dial, DisableKeepAlives: true}}).Do(r)
	clienttest.NoError(u.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	clienttest.NoError(u.t, err)
	return fmt.Sprint(resp.Header, string(text))
}

func (u localUser) api(method, path, body string) string {
	return u.http(method, "http://"+u.s.APIAddr()+path, body)
}

func (u localUser) nbd(url string) string {
	c, err := nbd.Dial(u.t.Context(), url, nbd.DialOptions{DialContext: u.dial})
	if err != nil {
		return err.Error()
	}
	clienttest.NoError(u.t, c.Close())
	return "opened"
}

func createUser(t *testing.T, s *server.Server, name string) {
	clienttest.Succeeds(t)(s.Control().Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: name, Password: "right", Strict: true}))
}

// Every gateway has a row here, as CONTRIBUTING.md demands.
func TestOtherLocalUsersMustLogIn(t *testing.T) {
	tiertest.Standard(t)
	if os.Geteuid() != 0 {
		t.Skip("giving a socket to another user needs root")
	}
	t.Parallel()
	port, err := hosttest.Ports(3)
	clienttest.NoError(t, err)
	sentinel := fmt.Sprint("127.0.0.1:", port)
	s := servertest.New(t, "--nbd", clienttest.FreePort(t), "--redis", "127.0.0.1:0", "--s3", "127.0.0.1:0",
		"--redis-sentinel-port", fmt.Sprint(port), "--redis-ports", fmt.Sprint(port+1, "-", port+2))
	root, other := localUser{t, s, 0}, localUser{t, s, 4321}
	createUser(t, s, "alice")
	for name, owner := range map[string]string{"payroll": "root", "hers": "alice"} {
		clienttest.Succeeds(t)(s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Owner: owner}))
	}
	defer clienttest.Release(s, clienttest.OpenVolume(t, s, "payroll"))
	words := strings.Fields(root.redis(s.RedisAddr(), "SET k secret", "SENTINEL get-master-addr-by-name db0"))
	databasePort := "127.0.0.1:" + words[len(words)-2]

	const join = "local user 4321 must log in, or join the group atoll"
	for _, c := range []struct {
		gateway         string
		ask             func(localUser) string
		served, refusal string // served is empty where no account is trusted.
	}{
		{"nbd", func(u localUser) string { return u.nbd("nbd://" + s.NBDAddr() + "/payroll") }, "opened", join},
		{"redis", func(u localUser) string { return u.redis(s.RedisAddr(), "GET k") }, "secret", join},
		{"redis as default", func(u localUser) string { return u.redis(s.RedisAddr(), "AUTH default x", "RESET", "GET k") }, "secret", join},
		{"redis at a database's port", func(u localUser) string { return u.redis(databasePort, "GET k") }, "secret", join},
		{"redis as a Sentinel", func(u localUser) string { return u.redis(sentinel, "SENTINEL masters") }, "db0", join},
		{"curve", func(u localUser) string {
			return u.api("POST", "/curve/v1/listdir", `{"owner": "root", "password": "root_password", "path": "/"}`)
		}, "payroll", join},
		{"curve's snapshots", func(u localUser) string {
			return u.api("GET", "/SnapshotCloneService?Action=GetCloneTasks&Version=0.0.6&User=root", "")
		}, `"Code": "0"`, join},
		{"metrics", func(u localUser) string { return u.api("GET", "/metrics", "") }, "payroll", join},
		{"files", func(u localUser) string { return u.api("GET", "/fs/photos/", "") }, "", "unauthenticated"},
		{"mimei", func(u localUser) string {
			return u.api("POST", "/webapi/", `Cs15"GetVarByContext"a2{es11"context_ppt"}z`)
		}, "", "log in with a name and password"},
		{"s3", func(u localUser) string { return u.http("PUT", "http://"+s.S3Addr()+"/photos", "") }, "", "AccessDenied"},
	} {
		if got := c.ask(root); !strings.Contains(got, c.served) {
			t.Errorf("%s refuses root: %.500s", c.gateway, got)
		}
		if got := c.ask(other); !strings.Contains(got, c.refusal) || c.served != "" && strings.Contains(got, c.served) {
			t.Errorf("%s answers another user: %.500s", c.gateway, got)
		}
	}

	if got := other.redis(s.RedisAddr(), "AUTH alice right", "ACL WHOAMI"); !strings.Contains(got, "alice") {
		t.Errorf("Redis after a login: %s", got)
	}
	urlOf := func(u localUser) string {
		_, rest, _ := strings.Cut(u.http("POST", "http://alice:right@"+s.APIAddr()+"/atoll.v1.VolumeService/GetVolume", `{"name": "hers"}`), `"nbd://`)
		address, _, _ := strings.Cut(rest, `"`)
		return "nbd://" + address
	}
	if url := urlOf(other); other.nbd(url) != "opened" || other.nbd(strings.Replace(url, "hers", "payroll", 1)) == "opened" {
		t.Errorf("%s does not open just that volume: %s", url, other.nbd(url))
	}
	if url := urlOf(root); !strings.HasSuffix(url, "/hers") {
		t.Errorf("a trusted account gets %s", url)
	}
	hers, err := clienttest.API(t, s).Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "hers"})
	clienttest.NoError(t, err)
	atPublicAddress := api.WithPeer(t.Context(), api.Peer{Address: "192.0.2.1:40000", UID: api.UnknownUID})
	clienttest.NoError(t, s.Env().Auth.BindKeys(atPublicAddress, api.Caller{Name: "alice"}, hers))
	if len(hers.Urls) != 1 || other.nbd(hers.Urls[0]) != "opened" {
		t.Errorf("after a login at the server's public address, alice gets %q", hers.Urls)
	}
}

func TestGuessingIsDelayedAtEveryGateway(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := servertest.New(t, "--redis", "127.0.0.1:0", "--s3", "127.0.0.1:0")
	u := localUser{t, s, os.Geteuid()}
	for name, guess := range map[string]func(name, password string) string{
		"files": func(name, password string) string {
			return u.http("GET", "http://"+name+":"+password+"@"+s.APIAddr()+"/fs/photos/", "")
		},
		"console": func(name, password string) string {
			return u.api("POST", "/console/login", fmt.Sprintf(`{"user": %q, "password": %q}`, name, password))
		},
		"redis": func(name, password string) string { return u.redis(s.RedisAddr(), "AUTH "+name+" "+password) },
		"curve": u.curveLogin,
		"root":  u.curveLogin, // Curve's root has a password of its own.
		"mimei": func(name, password string) string {
			return fmt.Sprint(clienttest.DialMiMei(t, s).Login(name, password))
		},
	} {
		if name != "root" {
			name += "-user"
			createUser(t, s, name)
		}
		for i := range 5 {
			guess(name, fmt.Sprint("guess", i))
		}
		awaitRefusal(t, s, fmt.Sprintf("logins of %q are delayed after repeated wrong passwords", name))
	}
	const id = "IMPORTEDKEY"
	clienttest.Succeeds(t)(clienttest.API(t, s).S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{User: "files-user", ImportId: id, ImportSecret: "short secret"}))
	for i := range 5 {
		u.http("GET", fmt.Sprintf("http://%s/photos/a?AWSAccessKeyId=%s&Expires=%d&Signature=guess%d", s.S3Addr(), id, time.Now().Unix()+600, i), "")
	}
	awaitRefusal(t, s, `logins of "`+id+`" are delayed`)
	awaitRefusal(t, s, `Redis login refused: user "redis-user" or its password is wrong`)
}

func (u localUser) curveLogin(name, password string) string {
	return u.api("POST", "/curve/v1/listdir", fmt.Sprintf(`{"owner": %q, "password": %q, "path": "/"}`, name, password))
}

func awaitRefusal(t *testing.T, s *server.Server, text string) {
	t.Helper()
	clienttest.Eventually(t, "the event "+text, func() bool {
		events, _, err := s.Env().Catalog.Events(t.Context(), "")
		clienttest.NoError(t, err)
		for _, e := range events {
			if strings.HasPrefix(e.Text, text) && e.Kind == "security" && e.Address != "" {
				return true
			}
		}
		return false
	})
}
