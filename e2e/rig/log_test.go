package rig

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPanicInLog(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	s := &Server{Host: &Host{Name: "s1"}, log: &logFile{f: f}}
	fmt.Fprint(s.log, "level=INFO msg=ready\npan")
	if err := s.Crashed(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(s.log, "ic: index out of range\n")
	if err := s.Crashed(); err == nil || !strings.Contains(err.Error(), "panic: index out of range") {
		t.Errorf("got %v, want the panic", err)
	}
}
