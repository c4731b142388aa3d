package gateways_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// patience bounds the wait for what must happen eventually, also on a loaded machine.
const patience = 90 * time.Second

// maxConnections is the limit of server b.
const maxConnections = 16

// These environment variables name other programs to test.
const (
	entryProgram   = "ATOLL_ENTRY_PROGRAM"
	primaryProgram = "ATOLL_PRIMARY_PROGRAM"
)

// user is a set of credentials. The zero user has none.
type user struct {
	name, password string
	certificates   []tls.Certificate
	accessKey      *atollv1.CreateAccessKeyResponse
}

// cluster is a storage server and three gateway servers.
type cluster struct {
	dir          string
	store        *server // store has the catalog and the disks, and is never disturbed.
	entry        *server // Clients connect here.
	a, b         *server // These alternate as the primary.
	owner, other user
	flooding     sync.Mutex // flooding is held while a test exhausts the connections of b.
}

// server is a process of the program.
type server struct {
	name            string
	api, nbd, redis string      // These are TCP addresses.
	s3              string      // s3 is empty if another program takes part, which may lack it.
	token           string      // token is root's token.
	root            *api.Client // root connects through the server's Unix socket.
	process         *rig.Process
	log             string // log is the path of the log file.
}

func startCluster(t *testing.T) *cluster {
	tiertest.Cluster(t)
	dir, err := os.MkdirTemp("", "agw-") // The path must be short enough for a socket.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	c := &cluster{dir: dir}
	program, err := rigtest.Program(dir)
	if err := errors.Join(err, rigtest.TouchSources("../..")); err != nil {
		t.Fatal(err)
	}
	c.store = c.start(t, program, "store", "--roles", "controller,node", "--spare", "0", "--disk-limit", "4G")
	join := func(name, env string, flags ...string) *server {
		token := must(t, c.store.root.Cluster.CreateToken, &atollv1.CreateTokenRequest{}).Token
		return c.start(t, cmp.Or(os.Getenv(env), program), name, append(flags, "--roles", "gateway", "--join", c.store.api, "--token", token)...)
	}
	var limit []string
	if os.Getenv(primaryProgram) == "" {
		limit = []string{"--max-connections", strconv.Itoa(maxConnections)}
	}
	c.entry, c.a, c.b = join("entry", entryProgram), join("a", primaryProgram), join("b", primaryProgram, limit...)
	c.owner, c.other = c.addUserWithKey(t, "anna"), c.addUserWithKey(t, "bert")
	return c
}

// start runs a server on which every gateway asks for credentials, and waits until it is ready.
func (c *cluster) start(t *testing.T, program, name string, flags ...string) *server {
	port, err := hosttest.Ports(6)
	if err != nil {
		t.Fatal(err)
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", port+i) }
	dataDir := filepath.Join(c.dir, name)
	s := &server{name: name, api: addr(0), nbd: addr(3), redis: addr(4), log: dataDir + ".log"}
	log, err := os.Create(s.log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	// Redis asks for TLS and a login on every host name but "localhost" as it is spelled
	// there. This spelling gets both and stays on loopback.
	redis := strings.Replace(s.redis, "127.0.0.1", "LOCALHOST", 1)
	cmd := exec.Command(program, append([]string{
		"server", "--data", dataDir, "--host", name, "--listen", s.api, "--nbd", s.nbd, "--nbd-auth", "users",
		"--redis", redis, "--curve-auth", "strict", "--curve-sizes", "any",
	}, flags...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "ATOLL_CONFIG=/dev/null", "ATOLL_RUNTIME_DIR=" + dataDir + ".run"}
	cmd.Env = append(cmd.Env, "ATOLL_FOLLOW_AFTER=0") // Remote media stay remote.
	if os.Getenv(entryProgram)+os.Getenv(primaryProgram) == "" {
		s.s3 = addr(5)
		cmd.Args = append(cmd.Args, "--s3", s.s3)
	}
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.dir, log, log
	if s.process, err = rig.Launch(t.Context(), cmd, dataDir+".notify"); err != nil {
		t.Fatalf("server %s: %v\n%s", name, err, s.tail(25))
	}
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			t.Logf("log of server %s:\n%s", name, s.tail(25))
		}
	})
	s.logIn(t, dataDir)
	return s
}

// logIn connects to the server's own socket, and reads its token.
func (s *server) logIn(t *testing.T, dataDir string) {
	token, err := os.ReadFile(filepath.Join(dataDir, "credential"))
	if err == nil {
		s.root, err = api.NewClient("unix:"+filepath.Join(dataDir, "api.sock"), api.Credential{}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.token = strings.TrimSpace(string(token))
}

// tail returns the last lines of the server's log.
func (s *server) tail(n int) string {
	text, _ := os.ReadFile(s.log)
	lines := strings.SplitAfter(string(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "")
}

func (s *server) signal(sig syscall.Signal) { s.process.Signal(sig) }

func (s *server) kill() { s.process.Kill() }

// stop fails the test unless the server exits with status 0 on SIGTERM.
func (s *server) stop(t *testing.T) {
	if err := s.process.Stop(patience); err != nil {
		t.Fatalf("server %s did not stop cleanly: %v\n%s", s.name, err, s.tail(1000))
	}
}

// client returns a client of the server's API over TCP.
func (s *server) client(u user) (*api.Client, error) {
	return api.NewClient(s.api, api.Credential{User: u.name, Password: u.password}, nil)
}

// addUser creates a user with a password, a certificate and a directory of the same name.
func (c *cluster) addUser(t *testing.T, name string) user {
	u := user{name: name, password: rand.Text()}
	root := c.store.root
	must(t, root.Users.CreateUser, &atollv1.CreateUserRequest{Name: name, Password: u.password})
	must(t, root.Names.MakeDirectory, &atollv1.MakeDirectoryRequest{Path: name, Owner: name})
	pem := must(t, root.Users.CertifyUser, &atollv1.CertifyUserRequest{Name: name})
	certificate, err := tls.X509KeyPair([]byte(pem.Certificate), []byte(pem.Key))
	if err != nil {
		t.Fatal(err)
	}
	u.certificates = []tls.Certificate{certificate}
	return u
}

// addUserWithKey is addUser, and gives the user an access key for S3.
func (c *cluster) addUserWithKey(t *testing.T, name string) user {
	u := c.addUser(t, name)
	u.accessKey = must(t, c.store.root.S3.CreateAccessKey, &atollv1.CreateAccessKeyRequest{User: name})
	return u
}

// tls returns the user's TLS configuration. It accepts any server: the test started them all.
func (u user) tls() *tls.Config {
	return &tls.Config{Certificates: u.certificates, InsecureSkipVerify: true}
}

// create makes a medium of the kind that belongs to u.
func (c *cluster) create(t *testing.T, u user, kind, name string) {
	r := &atollv1.CreateVolumeRequest{Name: name, Kind: kind, Owner: u.name}
	if kind == "volume" {
		r.SizeBytes, r.Cache = 64<<20, "writethrough"
	}
	must(t, c.store.root.Volumes.CreateVolume, r)
}

// move makes s the primary of a medium, whoever uses it.
func (c *cluster) move(t *testing.T, name string, s *server) {
	eventually(t, "move "+name+" to "+s.name, func(ctx context.Context) error {
		_, err := c.store.root.Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: name, To: s.api, Force: true})
		return err
	})
}

// primary returns the name of the server that has a medium open.
func (c *cluster) primary(t *testing.T, name string) string {
	return must(t, c.store.root.Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: name}).Server
}

// must makes a call of the API that has to succeed.
func must[Q, R any](t *testing.T, call func(context.Context, *Q) (*R, error), request *Q) *R {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	reply, err := call(ctx, request)
	if err != nil {
		t.Fatalf("%T: %v", request, err)
	}
	return reply
}

// bounded runs fn and fails the test if it hangs. The context of fn outlasts that, so that
// only the server can have ended the call.
func bounded(t *testing.T, what string, fn func(context.Context) error) error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- fn(t.Context()) }()
	select {
	case err := <-result:
		return err
	case <-time.After(patience):
		t.Fatalf("%s: no reply within %v", what, patience)
		return nil
	}
}

// eventually retries fn until it succeeds.
func eventually(t *testing.T, what string, fn func(context.Context) error) {
	t.Helper()
	if _, err := rig.Eventually(context.Background(), patience, what, func(context.Context) error { return bounded(t, what, fn) }); err != nil {
		t.Fatal(err)
	}
}
