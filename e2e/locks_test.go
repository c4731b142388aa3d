package e2e_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// No command deletes a locked version, not even on the server's machine, and the listings show the lock.
func TestCommandsRespectLocks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := startServer(t)
	s.create("disk", "1G")
	s.atoll("snapshot", "disk@gold")
	s.declines("Nobody can undo", "protect", "disk@gold", "--until", "2y")
	s.declines("Nobody can undo", "schedule", "disk", "yearly=1", "--lock", "2y")
	if out := s.atoll("versions", "disk") + s.atoll("schedule", "disk"); strings.Contains(out, "lock") {
		t.Errorf("after a no:\n%s", out)
	}
	for _, flags := range []string{"--until 1y", "--until 400d --yes"} {
		_, shown, wait := onTerminal(t, s.env, strings.Fields("protect disk@gold --server "+s.socket()+" "+flags)...)
		if wait(); strings.Contains(shown.String(), "[y/N]") || !strings.Contains(shown.String(), "locked until") {
			t.Errorf("with %s, a terminal shows %s", flags, shown)
		}
	}
	s.atoll("protect", "disk@gold", "--until", "2y") // Without a terminal, nobody is asked.
	s.atoll("schedule", "disk", "yearly=1")
	eventually(t, "the schedule has made its version", func() bool { return s.versionNumbers("disk") == "1 2" })
	for command, want := range map[string]string{
		"versions disk": "locked until", "info disk": "locked", "du disk": "LOCKED", "du disk -o json": "lockedUntil", "status": "in 1 medium",
		"schedule disk --lock 1d": "yearly=1; locks for 1d", "clone disk rescue --at now": "clone of disk@",
	} {
		if out := s.atoll(strings.Fields(command)...); !strings.Contains(out, want) {
			t.Errorf("atoll %s lacks %q:\n%s", command, want, out)
		}
	}
	s.atoll("rm", "--now", "--yes", "rescue")
	for command, want := range map[string]string{
		"rm disk@gold": "is locked", "rm --now --yes disk": "is locked", "unprotect disk@gold": "is locked", "protect disk@gold --until 1d": "is locked",
		"set disk --redundancy replicas=1": "holds locks", "protect disk@gold --until soon": "not a time",
		"rbd snap unprotect disk@gold": "a lock", "rbd snap rm disk@gold": "protected", "rbd snap rm disk@gold --force": "a lock", "rbd rm disk": "snapshots",
		"restore disk --at 1d": "or before", "restore disk@gold --at now": "names a version",
	} {
		if r := s.try(strings.Fields(command)...); r.code == 0 || !strings.Contains(r.err, want) {
			t.Errorf("atoll %s: exit code %d: %s, want %q", command, r.code, r.err, want)
		}
	}
	s.atoll("rm", "--versions", "disk", "--yes")
	s.atoll("rm", "disk")
	s.atoll("trash", "purge", "--all", "--yes")
	s.atoll("trash", "restore", "disk")
	s.atoll("restore", "disk@gold", "--discard")

	exported := filepath.Join(t.TempDir(), "disk.rbd")
	s.atoll("rbd", "export", "--export-format", "2", "disk", exported)
	s.atoll("rbd", "import", "--export-format", "2", exported, "copy")
	s.atoll("rbd", "snap", "rm", "copy@gold") // The lock has not become a protection.
	s.atoll("rbd", "snap", "protect", "disk@gold")
	s.atoll("rbd", "export", "--export-format", "2", "disk", exported+"2")
	s.atoll("rbd", "import", "--export-format", "2", exported+"2", "second")
	if out := s.atoll("versions", "second"); !strings.Contains(out, "protected") {
		t.Errorf("an export loses the protection of a locked version:\n%s", out)
	}
}
