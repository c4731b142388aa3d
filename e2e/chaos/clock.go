package chaos

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// All hosts have the machine's time of day, and Go asks no library for it that could be replaced.
// So the program is built with a package time that adds the seconds which stand in a file.

const (
	clockEnv  = "CHAOS_CLOCK"
	clockRead = "sec, nsec, mono := runtimeNow()" // in time.Now
	clockCode = `package time

import (
	"syscall"
	"unsafe"
)

var wrongBy = func() *int64 {
	path, _ := syscall.Getenv("` + clockEnv + `")
	fd, _ := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	mem, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return new(int64)
	}
	return (*int64)(unsafe.Pointer(&mem[0]))
}()
`
)

// ClockOverlay writes to dir what "go build -overlay" needs for a program whose clock obeys
// Server.SetClock, and returns the flag's value. Such a build shares nothing with others, and
// wants a Go that is installed, not one in the module cache.
func ClockOverlay(dir string) (string, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("find Go's sources: %w", err)
	}
	src := filepath.Join(strings.TrimSpace(string(root)), "src", "time")
	text, err := os.ReadFile(filepath.Join(src, "time.go"))
	if err != nil {
		return "", err
	}
	if bytes.Count(text, []byte(clockRead)) != 1 {
		return "", fmt.Errorf("%s/time.go does not read the clock by %q", src, clockRead)
	}
	replace := map[string]string{}
	for name, text := range map[string][]byte{
		"time.go":  bytes.Replace(text, []byte(clockRead), []byte(clockRead+"; sec += *wrongBy"), 1),
		"wrong.go": []byte(clockCode),
	} {
		replace[filepath.Join(src, name)] = filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	list, failed := json.Marshal(map[string]any{"Replace": replace})
	path := filepath.Join(dir, "overlay.json")
	return path, errors.Join(err, failed, os.WriteFile(path, list, 0o600))
}

func (s *Server) clockFile() string { return filepath.Join(s.Dir, "clock") }

// SetClock makes a server's time of day wrong by whole seconds, at once and across restarts.
func (s *Server) SetClock(by time.Duration) error {
	f, err := os.OpenFile(s.clockFile(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(binary.Write(f, binary.NativeEndian, int64(by/time.Second)), f.Close())
}

// moveClocks sets the clocks of some servers wrong, each in its own way. One of them may start
// so, as a machine with a bad battery.
func (n *Nemesis) moveClocks(context.Context) (string, func(context.Context) error, error) {
	const day = 24 * time.Hour
	ways := []time.Duration{-400 * day, -time.Hour, -10 * time.Second, 10 * time.Second, time.Hour, 300 * day, 400 * day}
	var what []string
	var started *Server
	var err error
	for i, k := range n.rng.Perm(len(n.c.Servers))[:1+n.rng.IntN(3)] {
		s, by := n.c.Servers[k], ways[n.rng.IntN(len(ways))]
		what, err = append(what, fmt.Sprintf("%s by %v", s.Name, by)), errors.Join(err, s.SetClock(by))
		if i == 0 && n.rng.IntN(2) == 0 {
			started = s
			s.Kill()
			_, failed := s.Spawn()
			what[0], err = what[0]+" from its start", errors.Join(err, failed)
		}
	}
	return strings.Join(what, ", "), func(ctx context.Context) (err error) {
		for _, s := range n.c.Servers {
			err = errors.Join(err, s.SetClock(0))
		}
		if started != nil { // it may be about to give up, as no certificate was valid for it
			started.Kill()
		}
		return errors.Join(err, n.startAll(ctx))
	}, err
}
