package e2e_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"
)

// chromium is the browser of the tests.
const chromium = "chromium-headless-shell"

// params are the parameters of a DevTools command.
type params map[string]any

// devtoolsMessage is an answer, which has an ID, or an event, which has a Method.
type devtoolsMessage struct {
	ID     int
	Method string
	Params json.RawMessage
	Result json.RawMessage
	Error  *struct{ Message string }
}

// devtools controls one tab of a Chromium through the DevTools protocol: JSON messages that end
// in a zero byte, over two pipes.
type devtools struct {
	commands *os.File
	session  string // session identifies the tab.
	log      syncBuffer
	ended    chan struct{} // ended is closed when the browser has closed its pipe.

	mu      sync.Mutex
	lastID  int
	waiting map[int]chan devtoolsMessage
}

// startChromium starts a browser that ends with the test. onEvent runs in another goroutine, in
// the order of messages, and must not send commands.
func startChromium(t *testing.T, onEvent func(method string, params json.RawMessage)) *devtools {
	t.Helper()
	commandsIn, commandsOut, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	answersIn, answersOut, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	d := &devtools{commands: commandsOut, ended: make(chan struct{}), waiting: map[int]chan devtoolsMessage{}}
	home := tempDir(t)
	cmd := exec.Command(chromium, "--remote-debugging-pipe", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--hide-scrollbars", "--disable-background-networking", "--no-proxy-server",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+home, "about:blank")
	cmd.Env = append(environ(home), "LC_ALL=C.UTF-8", "TMPDIR="+home)
	cmd.ExtraFiles = []*os.File{commandsIn, answersOut}
	cmd.Stdout, cmd.Stderr = &d.log, &d.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.WaitDelay = patience
	if err := errors.Join(cmd.Start(), commandsIn.Close(), answersOut.Close()); err != nil {
		t.Fatal(err)
	}
	go d.receive(answersIn, onEvent)
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // This kills the helper processes too.
		_ = cmd.Wait()                                      // Wait returns when the last of them has closed its output.
		commandsOut.Close()
		answersIn.Close()
		<-d.ended
	})

	var tab struct{ TargetID, SessionID string }
	err = d.send("Target.createTarget", params{"url": "about:blank"}, &tab)
	if err == nil {
		err = d.send("Target.attachToTarget", params{"targetId": tab.TargetID, "flatten": true}, &tab)
	}
	if err != nil {
		t.Fatal(err)
	}
	d.session = tab.SessionID
	return d
}

func (d *devtools) receive(pipe *os.File, onEvent func(string, json.RawMessage)) {
	defer close(d.ended)
	in := bufio.NewReader(pipe)
	for {
		text, err := in.ReadBytes(0)
		var message devtoolsMessage
		if err != nil || json.Unmarshal(text[:len(text)-1], &message) != nil {
			return
		}
		if message.Method != "" {
			onEvent(message.Method, message.Params)
			continue
		}
		d.mu.Lock()
		if answer, ok := d.waiting[message.ID]; ok {
			answer <- message
			delete(d.waiting, message.ID)
		}
		d.mu.Unlock()
	}
}

// send runs a command, and decodes its result into out unless that is nil.
func (d *devtools) send(method string, with params, out any) error {
	answer := make(chan devtoolsMessage, 1)
	d.mu.Lock()
	d.lastID++
	request := params{"id": d.lastID, "method": method}
	d.waiting[d.lastID] = answer
	d.mu.Unlock()
	if with != nil {
		request["params"] = with
	}
	if d.session != "" {
		request["sessionId"] = d.session
	}
	text, err := json.Marshal(request)
	if err == nil {
		_, err = d.commands.Write(append(text, 0))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	select {
	case message := <-answer:
		if message.Error != nil {
			return fmt.Errorf("%s: %s", method, message.Error.Message)
		}
		if out == nil {
			return nil
		}
		return json.Unmarshal(message.Result, out)
	case <-d.ended:
		return fmt.Errorf("%s: the browser has ended:\n%s", method, d.log.tail(20))
	case <-time.After(2 * patience):
		return fmt.Errorf("%s: the browser does not answer:\n%s", method, d.log.tail(20))
	}
}
