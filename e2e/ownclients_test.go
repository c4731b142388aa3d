package e2e_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/atollstore/atoll"
	"github.com/atollstore/atoll/cbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// ownClient uses what it has open, and checks what it wrote in the round before.
type ownClient func(round byte) error

// Atoll's own clients know one server, which is also the primary of all their media. They go on when it is killed,
// and when it hangs.
func TestOwnClientsOutliveTheirServer(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	needResend(t)
	need(t, "python3", "flock")
	t.Parallel()
	for _, fault := range []string{"killed", "hung"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			testOwnClients(t, fault == "hung")
		})
	}
}

func testOwnClients(t *testing.T, hang bool) {
	other, own := pairWithUser(t, "alice")
	own.atoll("fs", "create", "files")
	own.atoll("fs", "create", "listed")
	for name, cache := range map[string]string{"go": "writeback", "cbd": "writethrough", "python": "writethrough"} {
		own.create(name, "16M", "--cache", cache)
	}
	for _, name := range []string{"go", "cbd", "python", "files", "listed"} {
		own.atoll("chown", "alice", name)
		own.atoll("move", name, "--to", own.api(), "--force")
	}
	conf, token := filepath.Join(own.dir, "client.conf"), filepath.Join(own.data, "credential")
	must(t, os.WriteFile(conf, []byte("mds.listen.addr="+own.api()), 0o600))
	asRoot := func(servers string, args ...string) error {
		if r := command(t, other.env, "", atollPath, append(args, "--server", servers, "--token-file", token)...); r.code != 0 {
			return errors.New(r.err)
		}
		return nil
	}
	eventually(t, "the other server accepts the token", func() bool { return asRoot(other.api(), "volume", "ls") == nil })
	useMount := func(servers, name string) *resident {
		dir := tempDir(t)
		must(t, asRoot(servers, "mount", "--client", name, dir))
		t.Cleanup(func() {
			other.try("umount", "--force", dir)
			eventually(t, "the mount's process has ended", func() bool { return len(processesWith(dir)) == 0 })
		})
		return startResident(t, dir, name)
	}
	program, listed := useMount("https://"+own.api(), "files"), useMount(own.api()+","+other.api(), "listed")
	clients := map[string]ownClient{
		"Go": goVolumeClient(t, own), "cbd": cbdClient(t, conf), "curvefs": curvefsClient(t, conf), "mount": residentClient(program),
		"mount with a list": residentClient(listed),
		"command": func(round byte) error {
			return asRoot(own.api()+","+other.api(), "volume", "create", fmt.Sprint("new", round), "1M")
		},
	}
	runRound(t, clients, 1)
	if hang {
		own.freeze()
	} else {
		own.kill()
	}
	runRound(t, clients, 2)
	runRound(t, clients, 3)
	if hang { // The writes of round 2 are still in its sockets, and must not be applied now.
		own.signal(syscall.SIGCONT)
		eventually(t, "the server is back", func() bool { return own.try("fs", "check", "files").code == 0 })
		runRound(t, clients, 4)
	}
	allWork(t, "in the end", program)
	allWork(t, "in the end", listed)
}

// freeze returns once SIGSTOP has reached all threads. Until then the server can acknowledge a write.
func (s *server) freeze() {
	s.signal(syscall.SIGSTOP)
	eventually(s.t, "all threads have stopped", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.cmd.Process.Pid))
		for _, path := range threads {
			if stat, _ := os.ReadFile(path); !bytes.Contains(stat, []byte(") T ")) {
				return false
			}
		}
		return len(threads) > 0
	})
}

// The CSI driver provisions and stages volumes while the only server that it was given is dead.
func TestCSIOutlivesItsServer(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	if !isolated(t) {
		return
	}
	_, own := pairWithUser(t, "kubernetes", "--directory", "kubernetes")
	node := newPlugin(t, own, "a")
	own.kill()
	must(t, os.WriteFile(node.claim(t, "files", "shared", 64, "").use()+"/file", []byte("text"), 0o600))
}

// pairWithUser starts a whole server and a gateway, and adds a user with the password "secret".
func pairWithUser(t *testing.T, user ...string) (first, gateway *server) {
	c := &cluster{t: t, nbd: true}
	first, gateway = c.join("controller,node,gateway"), c.join("gateway")
	if r := command(t, first.env, "secret\n", atollPath, append([]string{"user", "add", "--server", first.socket()}, user...)...); r.code != 0 {
		t.Fatal(r.err)
	}
	return first, gateway
}

func runRound(t *testing.T, clients map[string]ownClient, round byte) {
	var wg sync.WaitGroup
	for name, use := range clients {
		wg.Go(func() {
			if err := use(round); err != nil {
				t.Errorf("%s in round %d: %v", name, round, err)
			}
		})
	}
	if wg.Wait(); t.Failed() {
		t.FailNow()
	}
}

// blockClient writes the round's number to one of two blocks. In round 2 that write is the first request after the
// fault; round 3 overwrites it.
func blockClient(write, read func(p []byte, off int64) error) ownClient {
	offsets := []int64{0, blockSize, 0, 0, blockSize}
	want := make([]byte, 2*blockSize)
	return func(round byte) error {
		block, got := bytes.Repeat([]byte{round}, blockSize), make([]byte, len(want))
		copy(want[offsets[round]:], block)
		err := errors.Join(write(block, offsets[round]), read(got, 0))
		if err == nil && !bytes.Equal(got, want) {
			err = fmt.Errorf("the blocks are of rounds %d and %d, want %d and %d", got[0], got[blockSize], want[0], want[blockSize])
		}
		return err
	}
}

func goVolumeClient(t *testing.T, s *server) ownClient {
	c, err := atoll.Dial(t.Context(), atoll.Options{Server: s.api(), User: "alice", Password: "secret", RetryFor: patience})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	v, err := c.Open(t.Context(), "go")
	must(t, err)
	t.Cleanup(func() { v.Close() })
	return blockClient(func(p []byte, off int64) error {
		_, err := v.WriteAt(p, off)
		return errors.Join(err, v.Flush(t.Context()))
	}, func(p []byte, off int64) error {
		_, err := v.ReadAt(p, off)
		return err
	})
}

func cbdClient(t *testing.T, conf string) ownClient {
	c := new(cbd.CBDClient)
	check := func(code int) error {
		if code < 0 {
			return errors.New(c.LastError())
		}
		return nil
	}
	must(t, check(c.Init(conf)))
	t.Cleanup(c.UnInit)
	fd := c.Open("/cbd", cbd.UserInfo{Owner: "alice", Password: "secret"})
	must(t, check(fd))
	return blockClient(
		func(p []byte, off int64) error { return check(c.Write(fd, p, uint64(off), uint64(len(p)))) },
		func(p []byte, off int64) error { return check(c.Read(fd, p, uint64(off), uint64(len(p)))) })
}

func curvefsClient(t *testing.T, conf string) ownClient {
	cmd := exec.Command("python3", "-B", "testdata/curve_client.py", conf)
	in, ierr := cmd.StdinPipe()
	out, oerr := cmd.StdoutPipe()
	cmd.Env, cmd.Stderr = append(os.Environ(), "PYTHONPATH=../python"), cmd.Stdout
	must(t, errors.Join(ierr, oerr, cmd.Start()))
	r := &resident{t: t, cmd: cmd, in: in, out: bufio.NewReader(out)}
	t.Cleanup(r.end)
	return residentClient(r)
}

func residentClient(r *resident) ownClient {
	return func(byte) error {
		if got := strings.TrimSpace(r.ask()); got != "ok" {
			return fmt.Errorf("the program says %q", got)
		}
		return nil
	}
}
