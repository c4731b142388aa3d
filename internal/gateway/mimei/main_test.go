package mimei_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/mimei"
)

func TestMain(m *testing.M) {
	if args := os.Getenv(apartEnv); args != "" {
		serveApart(strings.Fields(args))
	}
	dir, err := os.MkdirTemp("", "atoll-run-test-")
	if err == nil {
		err = os.Setenv("ATOLL_RUNTIME_DIR", dir) // away from the user's own server
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	code := m.Run()
	_ = os.RemoveAll(dir)
	if missing := tried.missing(); code == 0 && len(missing) > 0 && flag.Lookup("test.run").Value.String() == "" && !testing.Short() {
		fmt.Println("calls without a test:", strings.Join(missing, "; "))
		code = 1
	}
	if code == 0 {
		if err := hosttest.Leaks(goleak.IgnoreTopFunction("go.opencensus.io/stats/view.(*worker).start")); err != nil {
			fmt.Println(err)
			code = 1
		}
	}
	os.Exit(code)
}

// place is a server for tests, which can be started again on the same data.
type place struct {
	t    *testing.T
	args []string
	srv  *server.Server
	proc *exec.Cmd // or it runs apart, where it can be killed

	addr, socket string
	typed        door // the Go client's
}

const apartEnv = "ATOLL_TEST_SERVER" // arguments of a server that this process is to be

// serveApart is a server until its standard input ends, or it is killed.
func serveApart(args []string) {
	s, err := serve(context.Background(), args, slog.New(slog.DiscardHandler))
	if err != nil {
		fmt.Println("failed:", err)
		os.Exit(1)
	}
	fmt.Println(s.APIAddr(), s.Socket())
	_, _ = io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

func serve(ctx context.Context, args []string, log *slog.Logger) (*server.Server, error) {
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	server.AddFlags(flags)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	cfg, err := server.LoadConfig(flags, []string{"ATOLL_CONFIG=/dev/null"})
	if err != nil {
		return nil, err
	}
	return server.Start(ctx, cfg, server.Options{Log: log, Version: "test"})
}

// startApart is start for a server in a process of its own.
func startApart(t *testing.T) *place {
	t.Helper()
	p := newPlace(t)
	p.runApart()
	t.Cleanup(p.kill)
	return p
}

func (p *place) runApart() {
	p.t.Helper()
	p.proc = exec.Command(os.Args[0])
	p.proc.Env = append(os.Environ(), apartEnv+"="+strings.Join(p.args, " "))
	p.proc.Stderr = os.Stderr
	in, err := p.proc.StdinPipe() // closed when we end
	if err != nil {
		p.t.Fatal(err)
	}
	out, err := p.proc.StdoutPipe()
	if err == nil {
		err = p.proc.Start()
	}
	if err != nil {
		p.t.Fatal(err, in.Close())
	}
	if _, err := fmt.Fscan(out, &p.addr, &p.socket); err != nil || p.addr == "failed:" {
		p.t.Fatalf("server apart: %s %s: %v", p.addr, p.socket, err)
	}
}

func (p *place) kill() {
	_ = p.proc.Process.Kill() // or it is dead
	_ = p.proc.Wait()
}

// crash kills the server and starts it on the same data.
func (p *place) crash() {
	p.t.Helper()
	p.kill()
	p.runApart()
}

// start starts a server with three small nodes and stops it with the test.
func start(t *testing.T) *place {
	t.Helper()
	p := newPlace(t)
	p.run()
	t.Cleanup(p.stop)
	return p
}

func newPlace(t *testing.T) *place {
	t.Helper()
	dir, err := os.MkdirTemp("", "at-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	port, err := hosttest.Ports(3)
	if err != nil {
		t.Fatal(err)
	}
	p := &place{t: t, args: []string{
		"--data", dir, "--listen", fmt.Sprintf("127.0.0.1:%d", port), "--nbd", "none", "--spare", "0", "--disk-limit", "4G", "--memory", "128M",
	}, addr: fmt.Sprintf("127.0.0.1:%d", port)}
	p.typed = typed(p.client())
	return p
}

func (p *place) run() {
	p.t.Helper()
	log := slog.New(slog.DiscardHandler)
	if testing.Verbose() {
		log = slog.New(slog.NewTextHandler(p.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	var err error
	if p.srv, err = serve(p.t.Context(), p.args, log); err != nil {
		p.t.Fatal(err)
	}
	p.addr, p.socket = p.srv.APIAddr(), p.srv.Socket()
}

func (p *place) stop() {
	if err := p.srv.Stop(); err != nil {
		p.t.Errorf("stop: %v", err)
	}
}

// again stops the server and starts it on the same data.
func (p *place) again() {
	p.t.Helper()
	p.stop()
	p.run()
}

func (p *place) url(path string) string { return "http://" + p.addr + path }

// client makes no connection that outlives a test.
var client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

// post makes a call as JSON over HTTP or with the Go client, by whichever had the fewer
// successes: so that every call which succeeds more than once does so by both, in
// whatever order tests run.
func (p *place) post(name string, args ...any) (x any, err error) {
	if _, ok := reflect.TypeFor[*mimei.Client]().MethodByName(name); !ok {
		return p.http(name, args...)
	}
	how := tried.take(name)
	defer func() {
		if err != nil {
			tried.giveBack(name, how)
		}
	}()
	if how == "Go" {
		return p.typed(name, args...)
	}
	return p.http(name, args...)
}

// http calls by JSON over HTTP.
func (p *place) http(name string, args ...any) (x any, err error) {
	defer func() { tried.note(name, "HTTP", err) }()
	return ask(client, p.url("/mimei/"+name), args)
}

// tried knows which calls were made, and how that went.
var tried = &trials{seen: map[string]bool{}, taken: map[string]int{}}

type trials struct {
	mu    sync.Mutex
	all   []string        // the calls that there are
	seen  map[string]bool // name and door, with "refused" when it failed
	taken map[string]int  // name and door: successes of post, and calls under way
}

// take chooses the door of a call.
func (t *trials) take(name string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	how, other := "HTTP", "Go"
	if n, m := t.taken[name+" "+how], t.taken[name+" "+other]; n > m || n == m && t.seen[name+" "+how] && !t.seen[name+" "+other] {
		how = other
	}
	t.taken[name+" "+how]++
	return how
}

// giveBack says that a call failed, which another is to try by the same door.
func (t *trials) giveBack(name, how string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken[name+" "+how]--
}

func (t *trials) note(name, how string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		how = "refused"
	}
	t.seen[name+" "+how] = true
}

// missing lists the calls that did not succeed by each door, or never failed.
func (t *trials) missing() (list []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range t.all {
		for _, how := range []string{"HTTP", "Go", "refused"} {
			if !t.seen[name+" "+how] {
				list = append(list, name+" "+how)
			}
		}
	}
	slices.Sort(list)
	return list
}

// local calls as the user of the server, by its socket.
func (p *place) local(name string, args ...any) (any, error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", p.socket)
	}
	c := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}, Timeout: time.Minute}
	return ask(c, "http://localhost/mimei/"+name, args)
}

func ask(client *http.Client, url string, args []any) (any, error) {
	body, err := value.Marshal(args)
	if err != nil {
		return nil, err
	}
	resp, err := client.Post(url, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	x, err := value.Unmarshal(text)
	if err != nil {
		return nil, fmt.Errorf("%d %q: %w", resp.StatusCode, text, err)
	}
	m, _ := x.(map[string]any)
	if e, ok := m["error"].(map[string]any); ok {
		if resp.StatusCode < 400 {
			return nil, errors.New("an error with the status of success")
		}
		return nil, &mimei.Error{Code: mimei.Code(e["code"].(string)), Text: e["message"].(string)}
	}
	return m["result"], nil
}

// do is post for calls that must succeed.
func (p *place) do(name string, args ...any) any {
	p.t.Helper()
	x, err := p.post(name, args...)
	if err != nil {
		p.t.Fatalf("%s%v: %v", name, args, err)
	}
	return x
}

// user makes a user and logs it in.
func (p *place) user(name string) (sid, uid string) {
	p.t.Helper()
	made, err := p.local("Register", name, "secret")
	if err != nil {
		p.t.Fatal(err)
	}
	m := p.do("Login", name, "secret").(map[string]any)
	if m["uid"] != made {
		p.t.Errorf("registered as %v, logged in as %v", made, m["uid"])
	}
	return m["sid"].(string), m["uid"].(string)
}

// root begins a session of the server's user.
func (p *place) root() any {
	p.t.Helper()
	passport, err := p.local("GetVarByContext", "", "context_ppt")
	if err != nil {
		p.t.Fatal(err)
	}
	return p.do("Login", passport).(map[string]any)["sid"]
}

// client returns a Go client, which is closed with the test.
func (p *place) client() *mimei.Client {
	p.t.Helper()
	c, err := mimei.Dial(p.addr, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = c.Close() })
	return c
}

// names reads the answer to the question which calls there are.
func (p *place) names(r io.Reader) (any, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	x, err := value.Unmarshal(text)
	m, _ := x.(map[string]any)
	return m["result"], err
}

// makeDB makes a database of Redis's kind, as another door would.
func (p *place) makeDB(name string) {
	p.t.Helper()
	a, err := api.NewClient("unix:"+p.socket, api.Credential{}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	defer a.Close()
	if _, err := a.Volumes.CreateVolume(p.t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "db"}); err != nil {
		p.t.Fatal(err)
	}
}
