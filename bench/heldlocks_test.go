package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Each call in the source is followed by the mutexes that it holds.
const lockingSource = `package p

func (w *writer) f() {
	a() //
	w.mu.Lock()
	b() // p w.mu
	if done {
		c() // p w.mu
		w.mu.Unlock()
		d() //
		return
	}
	go func() {
		e() //
	}()
	q.mu.Lock()
	defer q.mu.Unlock()
	g() // p w.mu, p q.mu
	w.mu.Unlock()
	switch {
	case done:
		h() // p q.mu
	}
}
`

func TestHeldLocks(t *testing.T) {
	locks := heldLocks{root: t.TempDir(), files: map[string]map[int][]string{}}
	if err := os.WriteFile(filepath.Join(locks.root, "p.go"), []byte(lockingSource), 0o600); err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(lockingSource, "\n") {
		_, want, marked := strings.Cut(line, "//")
		if got := strings.Join(locks.at(modulePath+"p.go", i+1), ", "); marked && got != strings.TrimSpace(want) {
			t.Errorf("line %d, %s: got %q", i+1, strings.TrimSpace(line), got)
		}
	}
}
