package e2e_test

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// balanced is the cluster of docs/admin/load-balancer.md. Its addresses exist only on the loopback
// interface of the test's own network namespace.
type balanced struct {
	cluster
	page, dir string
	qemuIn    io.Writer
	qemuOut   *syncBuffer
}

// The page's settings and commands run as they are written, while servers pause and die, and all restart.
func TestLoadBalancer(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	need(t, "haproxy", "qemu-io", "curl", "ip", "ss")
	t.Parallel()
	if !isolatedWith(t, syscall.CLONE_NEWNET) {
		return
	}
	b := startBalanced(t)
	if url := b.all[1].uri("vm1"); !strings.HasPrefix(url, "nbds://storage.example.com") {
		t.Errorf("volume url prints %s", url)
	}
	b.qemuIn, b.qemuOut = b.background(b.block("sh"))
	b.qemu("write -P 1 0 4k")

	gateway, other := b.qemuGateway()
	other.atoll("move", "vm1", "--to", other.args[listenArg])
	b.qemu("write -P 1 0 4k")
	gateway.signal(syscall.SIGSTOP)
	b.qemu("write -P 2 0 4k") // This write stays in the paused gateway's socket, and QEMU sends it again elsewhere.
	b.qemu("write -P 3 0 4k")
	left := strings.Count(gateway.log.String(), "client left")
	gateway.signal(syscall.SIGCONT)
	eventually(t, "the old connection has ended", func() bool { return strings.Count(gateway.log.String(), "client left") > left })
	b.healthy(gateway, 3)
	b.qemu("read -P 3 0 4k")

	gateway, other = b.qemuGateway()
	other.atoll("move", "vm1", "--to", gateway.args[listenArg])
	b.curl("-X", "PUT", "-d", "hello", "/fs/docs/note")
	b.copyAndMoveBack(other, gateway)
	gateway.kill()
	b.qemu("write -P 4 4k 4k")
	b.qemu("read -P 3 0 4k")
	if text := b.curl("/fs/docs/copy"); text != "hello" {
		t.Errorf("the file has %q", text)
	}

	for _, s := range b.all {
		if s.cmd != nil {
			s.kill()
		}
	}
	for _, s := range b.all {
		s.spawn()
	}
	b.healthy(other, 3)
	b.qemu("read -P 4 4k 4k")
}

// copyAndMoveBack makes docs:/copy by way of a file system with another primary, and copies the volume.
func (b *balanced) copyAndMoveBack(s, primary *server) {
	s.atoll("fs", "create", "scratch")
	s.atoll("move", "scratch", "--to", s.args[listenArg])
	s.atoll("move", "docs", "--to", primary.args[listenArg])
	s.atoll("cp", "docs:/note", "scratch:/copy")
	s.atoll("mv", "scratch:/copy", "docs:/")
	s.atoll("volume", "cp", "vm1", "vm2")
	s.same("a copy from another primary", "vm1", "vm2")
}

func startBalanced(t *testing.T) *balanced {
	page, err := os.ReadFile("../docs/admin/load-balancer.md")
	must(t, err)
	b := &balanced{cluster: cluster{t: t}, page: string(page), dir: tempDir(t)}
	save := func(name, text string) string {
		must(t, os.WriteFile(b.dir+"/"+name, []byte(text), 0o600))
		return b.dir + "/" + name
	}
	run(t, "sh", "-ec", "ip link set lo up; for i in 1 2 3 10; do ip address add 192.0.2.$i/32 dev lo; done")
	run(t, "mount", "--bind", save("hosts", "127.0.0.1 localhost\n192.0.2.10 storage.example.com\n"), "/etc/hosts")
	run(t, "mount", "--bind", b.dir, "/etc/haproxy")
	for i := 1; i <= 3; i++ {
		nbd := fmt.Sprintf("192.0.2.%d:10809", i)
		s := newServer(t, "--config", save("atoll.toml", b.block("toml")), "--host", fmt.Sprint("host", i), "--nbd", nbd, "--spare", "0")
		s.nbd, s.args[listenArg] = nbd, fmt.Sprintf("192.0.2.%d:7400", i)
		if s.args = append(s.args, "--disk", s.dir+"/disk"); i > 1 {
			s.args = append(s.args, "--join", "192.0.2.1:7400", "--token", strings.TrimSpace(b.all[0].atoll("token", "create", "-q")))
		}
		s.start()
		t.Cleanup(func() {
			if s.cmd != nil { // A clean stop would wait for the balancer and for a quorum.
				s.kill()
			}
		})
		b.all = append(b.all, s)
	}
	first := b.all[0]
	b.healthy(first, 3)
	run(t, "sh", "-ec", `cd "$0"; export ATOLL_SERVER=$2; echo secret-word | "$1" user add alice; "$1" user certificate alice`, b.dir, atollPath, first.socket())
	first.create("vm1", "16M")
	first.atoll("fs", "create", "docs")
	first.atoll("chown", "alice", "vm1", "docs")
	save("atoll-ca.pem", first.atoll("certificate", "authority"))
	save("haproxy.cfg", b.block("haproxy"))
	b.background("haproxy -f /etc/haproxy/haproxy.cfg")
	b.curl("/healthz")
	return b
}

// block returns the page's first code block in a language.
func (b *balanced) block(language string) string {
	_, rest, _ := strings.Cut(b.page, "```"+language+"\n")
	text, _, _ := strings.Cut(rest, "```")
	return text
}

// background runs a command line until the test ends.
func (b *balanced) background(line string) (io.Writer, *syncBuffer) {
	cmd, out := exec.CommandContext(b.t.Context(), "sh", "-c", "exec "+line), &syncBuffer{}
	cmd.Dir, cmd.Stdout, cmd.Stderr = b.dir, out, out
	in, err := cmd.StdinPipe()
	must(b.t, err)
	must(b.t, cmd.Start())
	b.t.Cleanup(func() {
		_ = cmd.Wait() // The end of the test has killed it.
		b.t.Logf("%s\n%s", line, out)
	})
	return in, out
}

// qemu runs one read or write in qemu-io, which must succeed.
func (b *balanced) qemu(request string) {
	b.t.Helper()
	from := len(b.qemuOut.String())
	_, err := fmt.Fprintln(b.qemuIn, request)
	must(b.t, err)
	eventually(b.t, request, func() bool {
		out := b.qemuOut.String()[from:]
		if strings.Contains(out, "failed") || strings.Contains(out, "can't open") {
			b.t.Fatalf("%s: %s", request, out)
		}
		return strings.Contains(out, "ops/sec")
	})
}

// qemuGateway returns the server that has QEMU's connection, and another.
func (b *balanced) qemuGateway() (gateway, other *server) {
	eventually(b.t, "QEMU is connected", func() bool {
		b.qemu("read 0 4k")
		for i, s := range b.all {
			if strings.Contains(run(b.t, "ss", "-Htn", "state", "established", "src", s.nbd), s.nbd) {
				gateway, other = s, b.all[(i+1)%len(b.all)]
			}
		}
		return gateway != nil
	})
	return gateway, other
}

// curl repeats a request to the shared name until it succeeds. The last argument is the path.
func (b *balanced) curl(args ...string) string {
	b.t.Helper()
	args[len(args)-1] = "https://storage.example.com:7400" + args[len(args)-1]
	args = append(args, "-fsS", "--cacert", "/etc/haproxy/atoll-ca.pem", "-u", "alice:secret-word")
	var r result
	eventually(b.t, fmt.Sprint("curl ", args), func() bool {
		r = command(b.t, environ(b.dir), "", "curl", args...)
		return r.code == 0
	})
	return r.out
}
