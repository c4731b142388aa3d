package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// declines runs a command at a terminal, which must show a text and ask, and answers no.
func (s *server) declines(text string, args ...string) {
	s.t.Helper()
	master, terminal := openTerminal(s.t)
	defer master.Close()
	cmd := exec.CommandContext(s.t.Context(), s.program, append(args, "--server", s.socket())...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = s.env, terminal, terminal, terminal
	_, err := master.WriteString("n\n")
	must(s.t, err)
	must(s.t, cmd.Start())
	must(s.t, terminal.Close())
	var shown strings.Builder
	_, _ = master.WriteTo(&shown) // A terminal ends with an error.
	if err := cmd.Wait(); err != nil || !strings.Contains(shown.String(), text) || !strings.Contains(shown.String(), "[y/N]") {
		s.t.Errorf("atoll %s does not say %q and ask: %v\n%s", strings.Join(args, " "), text, err, shown.String())
	}
}

// Commands that could destroy something refuse, or ask at a terminal.
func TestSlipsAreCaught(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s, dir := startServer(t), tempDir(t)

	t.Log("a backup replaces only a backup or an empty file")
	file := filepath.Join(dir, "file")
	must(t, os.WriteFile(file, []byte("a key"), 0o600))
	s.refuses(4, "not a backup", "cluster", "backup", file)
	if data, err := os.ReadFile(file); string(data) != "a key" {
		t.Errorf("the file has %d bytes: %v", len(data), err)
	}
	must(t, os.Truncate(file, 0))
	s.atoll("cluster", "backup", file)
	s.atoll("cluster", "backup", file)

	t.Log("a protected version keeps its medium, but not a failed import")
	s.create("gold", "1M")
	s.atoll("snapshot", "gold@v1", "--protect")
	s.writeVolume("gold", 0, markedData(1, 64<<10))
	image := s.atoll("rbd", "export", "--export-format", "2", "gold", "-")
	if r := command(t, s.env, image[:len(image)-blockSize], s.program, "rbd", "import", "--export-format", "2", "-", "half", "--server", s.socket()); r.code == 0 {
		t.Error("a truncated image was imported")
	}
	s.refuses(3, "half", "info", "half")
	s.refuses(6, "v1", "rm", "gold", "--now", "--yes")
	s.mentions("protected version", "rm", "gold")
	s.mentions("kept 1 medium", "trash", "purge", "--all", "--yes")

	t.Log("a rule that keeps less")
	s.create("old", "1M")
	s.atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	set := []string{"remote", "rule", "set", "all", "vault", "--all", "--keep", "yearly=2", "--at", "02:30", "--time-zone", "Asia/Tokyo"}
	s.mentions("at 02:30 Asia/Tokyo", set...)
	eventually(t, "the copy", func() bool { return s.copyState("vault", "old").Version > 0 })
	s.atoll("rm", "old", "--now", "--yes")
	set = append(set, "--keep-deleted", "1s")
	eventually(t, "the dry run lists the copy", func() bool { return strings.Contains(s.atoll(append(set, "-n")...), "would delete old@1") })
	s.declines("old@1", set...)
	s.refuses(2, "--yes", set...)
	if rules := s.atoll("remote", "rule", "ls"); strings.Contains(rules, "deleted media") {
		t.Errorf("the rule was changed:\n%s", rules)
	}
	s.refuses(0, "old@1", append(set, "--yes")...)

	t.Log("a disk that is not mounted")
	disk := tempDir(t)
	s.declines("may not be mounted", "node", "replace", "3", disk)
	if nodes := s.nodes(); len(nodes) != 3 {
		t.Errorf("%d nodes", len(nodes))
	}
	s.refuses(0, "may not be mounted", "node", "replace", "3", disk)
}
