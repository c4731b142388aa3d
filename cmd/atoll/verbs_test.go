package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// testKind is a kind of medium, with the commands that put a short text into one and read it back.
type testKind struct {
	word, name  string
	size        string // size is the argument of create, if it takes one.
	write, read string // In these commands, %s stands for the medium.
	encode      func(text string) string
	changed     string // The list of changes shows this text after a write.
}

var testKinds = []testKind{
	{"volume", "volume", "64K", "volume import - %s --overwrite", "volume export %s -", strings.Clone, "4096  data"},
	{"fs", "file system", "", "cp - %s:/note", "fs cat %s:/note", strings.Clone, "M note"},
	{"db", "database", "", "db import - %s --overwrite", "db export %s -", func(text string) string {
		return fmt.Sprintf("*3\r\n$3\r\nSET\r\n$4\r\nnote\r\n$%d\r\n%s\r\n", len(text), text)
	}, "M string note"},
}

// shell runs command lines against the test's server.
type shell struct{ *testing.T }

// try returns the exit code of a command line, and what it printed to standard output and error.
func (s shell) try(input, format string, args ...any) (code int, out, errOut string) {
	var stdout, stderr bytes.Buffer
	app := &cli.App{App: client.App{In: strings.NewReader(input), Out: &stdout, Err: &stderr}}
	code = cli.Run(s.Context(), app, commandTree(app), strings.Fields(fmt.Sprintf(format, args...)))
	return code, stdout.String(), stderr.String()
}

// exits returns the output of a command line that must end with a code.
func (s shell) exits(want int, format string, args ...any) string {
	s.Helper()
	code, out, errOut := s.try("", format, args...)
	if code != want {
		s.Fatalf("atoll %s: exit code %d, want %d\n%s%s", fmt.Sprintf(format, args...), code, want, out, errOut)
	}
	if code != 0 {
		return errOut
	}
	return out
}

func (s shell) run(format string, args ...any) string {
	s.Helper()
	return s.exits(0, format, args...)
}

// prints runs a command line whose output must contain want.
func (s shell) prints(want, format string, args ...any) {
	s.Helper()
	if out := s.run(format, args...); !strings.Contains(out, want) {
		s.Errorf("atoll %s: no %q in:\n%.2000q", fmt.Sprintf(format, args...), want, out)
	}
}

// write replaces a medium's text. It deletes the version that an import saves, so that all kinds have the same versions.
func (s shell) write(k testKind, name, text string) {
	s.Helper()
	code, _, errOut := s.try(k.encode(text), k.write, name)
	if code != 0 {
		s.Fatalf("write to %s: %s", name, errOut)
	}
	if _, rest, saved := strings.Cut(errOut, "undo with: atoll restore "); saved {
		s.run("rm %s", strings.Fields(rest)[0])
	}
}

// create makes a medium that holds "first" in its version v1, and "second" now.
func (s shell) create(k testKind, name string) {
	s.Helper()
	s.run("%s create %s %s", k.word, name, k.size)
	s.write(k, name, "first")
	s.run("snapshot %s@v1", name)
	s.write(k, name, "second")
}

// jsonLines decodes the output of a command line, one T for each line.
func jsonLines[T any](s shell, format string, args ...any) (all []T) {
	s.Helper()
	for d := json.NewDecoder(strings.NewReader(s.run(format+" -o jsonl", args...))); ; {
		var one T
		if err := d.Decode(&one); err == io.EOF {
			return all
		} else if err != nil {
			s.Fatal(err)
		}
		all = append(all, one)
	}
}

// versions returns the names of a medium's versions; "-" stands for one that has none.
func (s shell) versions(name string) string {
	s.Helper()
	var names []string
	for _, v := range jsonLines[struct{ Name string }](s, "versions %s", name) {
		if v.Name == "" {
			v.Name = "-"
		}
		names = append(names, v.Name)
	}
	return strings.Join(names, " ")
}

func (s shell) hasVersions(name, want string) {
	s.Helper()
	if got := s.versions(name); got != want {
		s.Errorf("the versions of %s are %q, want %q", name, got, want)
	}
}

func TestVerbs(t *testing.T) {
	tiertest.Standard(t)
	code := servertest.Run(func(srv *server.Server) int {
		for _, k := range testKinds { // These run first, because the event log slows down after a burst.
			t.Run(k.word+" events", func(t *testing.T) { checkEvents(shell{t}, k) })
		}
		for _, k := range testKinds {
			t.Run(k.word, func(t *testing.T) {
				t.Run("own verbs", func(t *testing.T) { checkMeaning(shell{t}, k, k.word, k.word+"-own") })
				t.Run("top-level verbs", func(t *testing.T) { checkMeaning(shell{t}, k, "", k.word+"-top") })
				t.Run("repeated", func(t *testing.T) { checkRepeating(shell{t}, k) })
				t.Run("other kinds", func(t *testing.T) { checkOtherKinds(shell{t}, k, srv) })
			})
		}
		t.Run("files", func(t *testing.T) { checkFileVerbs(shell{t}) })
		t.Run("as a user", func(t *testing.T) { checkAsUser(shell{t}) })
		t.Run("other commands", func(t *testing.T) { checkOtherCommands(shell{t}) })
		t.Run("bucket rm", func(t *testing.T) { checkBucketRemoval(shell{t}) })
		t.Run("sparsify", func(t *testing.T) { checkSparsify(shell{t}, srv.Socket()) })
		return 0
	})
	if code != 0 {
		t.Error("the server failed")
	}
}

// checkMeaning uses every common verb, with a prefix, on a medium of a kind.
func checkMeaning(s shell, k testKind, prefix, name string) {
	do := func(format string, args ...any) string { return prefix + " " + fmt.Sprintf(format, args...) }
	s.create(k, name)
	s.prints(k.changed, "%s", do("changes %s@v1", name))
	s.run("%s", do("snapshot %s@v2", name))
	s.exits(client.ExitExists, "%s", do("snapshot %s@v2", name))
	s.prints(k.changed, "%s", do("changes %s@v1 --to v2", name))
	if out := s.run("%s", do("changes %s", name)); out != "" {
		s.Errorf("changes since the last version: %s", out)
	}
	s.prints("v2", "%s", do("versions %s", name))
	s.prints(name+"@v1", "%s", do("du %s", name))
	s.prints("consistent", "%s", do("check %s", name))
	s.run("%s", do("quota %s 1G", name))
	s.run("%s", do("schedule %s none", name))
	s.run("%s", do("release %s@v1", name))
	s.prints("of 1 GiB used", "%s", do("info %s", name))

	s.run("%s", do("restore %s@release --discard", name))
	s.prints("first", k.read, name)
	s.run("%s", do("clone %s@v2 %[1]s-clone", name))
	s.prints(name+"-clone", "%s", do("children %s", name))
	s.run("%s", do("flatten %s-clone", name))
	s.prints("second", k.read, name+"-clone")

	s.run("%s", do("mv %s@v2 kept", name))
	s.run("%s", do("protect %s@kept", name))
	s.exits(client.ExitBusy, "%s", do("rm %s@kept", name))
	s.prints("would delete", "%s", do("rm %s@v1 -n", name))
	s.hasVersions(name, "v1 kept")
	s.exits(client.ExitUsage, "%s", do("rm %s --versions", name)) // The command has no terminal to ask on.
	s.exits(client.ExitUsage, "%s", do("rm %s@v1 %[1]s", name))
	s.run("%s", do("rm %s --versions --yes", name))
	s.hasVersions(name, "kept")
	s.run("%s", do("unprotect %s@kept", name))

	s.run("%s", do("mv %s %[1]s-idle", name)) // Renaming closes the medium.
	name += "-idle"
	type listed struct {
		Name, Path             string
		Open                   bool
		SizeBytes, MappedBytes int64
		Versions               int
	}
	all := jsonLines[listed](s, "%s", do("ls"))
	i := slices.IndexFunc(all, func(m listed) bool { return m.Name == name || m.Path == name })
	if i < 0 || all[i].Open || all[i].Versions != 1 || all[i].MappedBytes == 0 || (all[i].SizeBytes != 0) != (k.size != "") {
		s.Errorf("%s is listed wrongly: %+v", name, all)
	}
	s.prints("2 replicas", "%s", do("set %s --redundancy replicas=2", name))
	s.run("%s", do("rm %s@kept", name))
	s.hasVersions(name, "")
	s.run("%s", do("rm %s", name))
	for _, m := range jsonLines[listed](s, "trash ls") {
		if m.SizeBytes > 1<<30 {
			s.Errorf("in the trash: %+v", m)
		}
	}
	what := map[bool]string{true: "medium", false: k.name}[prefix == ""]
	if text := s.exits(client.ExitNotFound, "%s", do("info %s", name)); !strings.Contains(text, fmt.Sprintf("%s %q", what, name)) {
		s.Errorf("a missing %s: %s", what, text)
	}
}

// checkRepeating runs each command that changes something twice. The second run may be refused, but it
// changes no data and removes no version.
func checkRepeating(s shell, k testKind) {
	name := k.word + "-twice"
	s.run("%s create %s %s", k.word, name, k.size)
	s.write(k, name, "first")
	s.run("snapshot %s@v1", name)
	s.run("snapshot %s@v2", name)
	s.write(k, name, "rejected")
	for _, c := range []struct {
		line          string // NAME stands for the medium.
		first, second int    // These are the exit codes of the two runs.
		versions      string // These versions exist after the second run.
	}{
		{"restore NAME@last", 0, 0, "v1 v2 - -"},
		{"protect NAME@last", client.ExitUsage, client.ExitUsage, "v1 v2 - -"}, // "last" may mean the saved state.
		{"rm NAME@last", client.ExitUsage, client.ExitUsage, "v1 v2 - -"},
		{k.word + " create NAME " + k.size, client.ExitExists, client.ExitExists, "v1 v2 - -"},
		{"snapshot NAME@v3", 0, client.ExitExists, "v1 v2 - - v3"},
		{"mv NAME@v3 v4", 0, client.ExitNotFound, "v1 v2 - - v4"},
		{"protect NAME@v4", 0, 0, "v1 v2 - - v4"},
		{"unprotect NAME@v4", 0, 0, "v1 v2 - - v4"},
		{"release NAME@v4", 0, 0, "v1 v2 - - v4"},
		{"rm NAME@release", 0, client.ExitNotFound, "v1 v2 - -"},
		{"rm NAME@v2", 0, client.ExitNotFound, "v1 - -"},
		{"restore NAME@last --discard", 0, 0, "v1 - -"},
		{"rm NAME@v1", 0, client.ExitNotFound, "- -"},
		{"restore NAME@last", client.ExitUsage, client.ExitUsage, "- -"}, // Only rejected states are left.
		{"clone NAME NAME-2", 0, client.ExitExists, "- - -"},
		{"flatten NAME-2", 0, client.ExitUsage, "- - -"},
		{"mv NAME-2 NAME --replace", 0, client.ExitNotFound, ""},
		{"mv NAME NAME --replace", client.ExitExists, client.ExitExists, ""},
		{"quota NAME 1G", 0, 0, ""},
		{"set NAME --redundancy replicas=2", 0, 0, ""},
		{"rm NAME -n", 0, 0, ""},
	} {
		line := strings.ReplaceAll(c.line, "NAME", name)
		s.exits(c.first, "%s", line)
		s.exits(c.second, "%s", line)
		s.hasVersions(name, c.versions)
		if _, out, _ := s.try("", k.read, name); !strings.Contains(out, "first") {
			s.Fatalf("after %q twice, it holds %.200q", line, out)
		}
	}
	s.run("rm %s", name)
	s.exits(client.ExitNotFound, "rm %s", name)
	s.run("trash restore %s", name)
	s.exits(client.ExitExists, "trash restore %s", name) // The trash still has the replaced one.
	s.prints("first", k.read, name)
}

// checkOtherKinds runs the verbs of the other kinds on a medium.
func checkOtherKinds(s shell, k testKind, srv *server.Server) {
	name := k.word + "-target"
	s.create(k, name)
	for _, other := range testKinds {
		if other.word == k.word {
			continue
		}
		own := other.word + "-beside-" + k.word
		s.run("%s create %s %s", other.word, own, other.size)
		lines := []string{"rm NAME", "rm NAME --now --yes", "rm OWN NAME", "rm NAME@v1", "rm NAME --versions --yes",
			"mv OWN NAME --replace", "mv NAME OWN --replace", "restore NAME@v1 --discard"}
		if other.word != "volume" {
			lines = append(lines, "mv NAME x", "restore NAME@v1", "set NAME --redundancy replicas=1", "schedule NAME none", "quota NAME 1M", "release NAME", "unprotect NAME@v1")
		}
		for _, line := range lines {
			line = strings.NewReplacer("NAME", name, "OWN", own).Replace(line)
			if text := s.exits(client.ExitUsage, "%s %s", other.word, line); !strings.Contains(text, fmt.Sprintf("not a %s but a %s", other.name, k.name)) {
				s.Errorf("%s %s: %s", other.word, line, text)
			}
		}
		s.run("info %s", own)
		s.prints("none", "%s schedule %s", other.word, name)
		s.prints("v1", "%s versions %s", other.word, name) // Harmless verbs accept any kind.
	}
	s.hasVersions(name, "v1")
	s.prints("second", k.read, name)

	if out := s.run("__complete %s info %s-t", k.word, k.word); !strings.Contains(out, name) && !strings.HasPrefix(out, ":") { // Completion offers nothing if the server is slow.
		s.Errorf("completion: %s", out)
	}
	page := httptest.NewRecorder()
	promhttp.HandlerFor(srv.Metrics(), promhttp.HandlerOpts{}).ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
	for _, want := range []string{
		fmt.Sprintf(`atoll_media_ops_total{name=%q,op="write",type=%q}`, name, k.word),
		fmt.Sprintf(`atoll_media_op_duration_seconds_count{op="backup",type=%q}`, k.word),
	} {
		if !strings.Contains(page.Body.String(), want) {
			s.Errorf("no metric %s in: %.500s", want, page.Body)
		}
	}
}

// checkEvents compares the events of a medium's life with what happened.
func checkEvents(s shell, k testKind) {
	name := k.word + "-logged"
	s.run("%s create %s %s", k.word, name, k.size)
	for _, line := range []string{
		"snapshot NAME@v1", "rm NAME -n", "rm NAME --now -n", "rm NAME@v1 -n", "restore NAME@last", "protect NAME@1", "unprotect NAME@v1", "clone NAME@v1 NAME-2",
		"rm NAME@v1", "rm NAME-2 --now --yes", "rm NAME", "trash restore NAME", "mv NAME NAME-3", "mv NAME-3 NAME", "trash mv NAME", "trash rm NAME --yes",
	} {
		s.run("%s", strings.ReplaceAll(line, "NAME", name))
	}
	want := strings.Split(strings.NewReplacer("NAME", name, "KIND", k.name).Replace(`create KIND: NAME
create version v1 of KIND: NAME
restore KIND to version v1 (previous state saved as version 2): NAME
protect version v1 of KIND: NAME
unprotect version v1 of KIND: NAME
create KIND as a clone of version 1 of NAME: NAME-2
delete version v1 of KIND: NAME
move KIND to the trash: NAME
restore KIND from the trash: NAME
rename KIND to NAME-3: NAME
rename KIND to NAME: NAME-3
move KIND to the trash: NAME
delete KIND from the trash permanently: NAME`), "\n")
	type event struct{ Text, Object, MediumKind, Actor string }
	var got []string
	for deadline := time.Now().Add(time.Minute); !slices.Contains(got, want[len(want)-1]) && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		got = nil
		for _, e := range jsonLines[event](s, "events --kind call --object %s", name) {
			if got = append(got, e.Text+": "+e.Object); e.MediumKind != k.word || e.Actor != "root" {
				s.Fatalf("event %+v", e)
			}
		}
	}
	if !slices.Equal(got, want) {
		s.Errorf("events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	s.prints("delete "+k.name+" permanently: "+name+"-2", "events --object %s-2", name)
	s.prints("delete version v1", "events --object %s@v1", name)
}

// checkFileVerbs uses the verbs that also take paths in a file system.
func checkFileVerbs(s shell) {
	s.create(testKinds[1], "photos")
	s.run("mkdir -P photos:/a/b")
	s.prints("a/b/", "ls photos:/ -r")
	s.prints("photos:/a", "du photos:/a")
	s.prints("+ a/b/", "changes photos@v1")
	s.prints("M note", "changes photos@v1:/")
	s.prints("1 GiB", "fs quota photos:/a --size 1G")
	s.exits(client.ExitUsage, "fs quota photos --size 1G")
	for _, prefix := range []string{"", "fs"} {
		s.prints("would delete photos:/note", "%s rm -n photos:/note", prefix)
		s.prints("would delete photos:/a", "%s rm -n -r photos:/a", prefix)
		s.exits(client.ExitBusy, "%s rm -n photos:/a", prefix)
		s.exits(client.ExitUsage, "%s rm photos:/note --versions", prefix)
	}
	s.prints("second", "fs cat photos:/note")
	s.prints("b/", "fs ls photos:/a")
	s.run("mkdir -P other:/a") // Without such a file system, it is a directory of media.
	s.prints("a/", "ls other:/")
	s.prints("7 days", "fs deleted photos --days 7")
	s.prints("7 days", "fs deleted photos")
}

// checkAsUser verifies that the check of the kind neither drains a password's pipe nor hides what was refused.
func checkAsUser(s shell) {
	if code, _, errOut := s.try("secret\n", "user add alice"); code != 0 {
		s.Fatal(errOut)
	}
	s.run("db create hers --owner alice")
	r, w, err := os.Pipe()
	if err != nil {
		s.Fatal(err)
	}
	defer r.Close()
	if _, err := w.WriteString("secret\n"); err != nil {
		s.Fatal(err)
	}
	w.Close()
	s.run("db rm hers --user alice --password-file /dev/fd/%d", r.Fd())
	s.Setenv("ATOLL_PASSWORD", "secret")
	if text := s.exits(client.ExitDenied, "db rm photos --user alice"); strings.Contains(text, "not a database") {
		s.Errorf("another user learns the kind: %s", text)
	}
}

// checkOtherCommands runs what the checks of the common verbs leave out.
func checkOtherCommands(s shell) {
	s.create(testKinds[0], "ls") // A medium may be named like a verb.
	s.prints(`"dataBytes": 4096`, "volume changes ls@v1 -o json")
	s.run("volume rm ls")
	s.run("trash restore ls --image back")
	s.prints("second", "volume export back -")
	s.run("volume mv photos pictures") // "atoll volume" takes any kind unless something would be lost.
	s.run("volume restore pictures@v1")

	db := testKinds[2]
	s.create(db, "replaced")
	if code, _, errOut := s.try(db.encode("third"), db.write+" --discard", "replaced"); code != 0 {
		s.Fatal(errOut)
	}
	s.prints("third", db.read, "replaced")
	s.hasVersions("replaced", "v1")

	if code, _, errOut := s.try("data", "volume import - coded --redundancy replicas=2"); code != 0 {
		s.Fatal(errOut)
	}
	s.run("volume cp coded copied --redundancy replicas=1")
	s.prints("replicas     2", "info coded")
	s.prints("replicas     1", "info copied")
	s.prints("active, up", "node info 1")
	s.exits(client.ExitNotFound, "node info 99")
	s.prints(buildVersion(), "version")
}

// The three kinds and the top level show the same verbs, with the same flags.
func TestVerbsAreTheSame(t *testing.T) {
	root := commandTree(&cli.App{})
	flagsOf := func(path ...string) map[string]bool {
		c, rest, err := root.Find(path)
		if err != nil || len(rest) > 0 || c.Hidden {
			t.Fatalf("no command %q in the help", path)
		}
		flags := map[string]bool{}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) { flags[f.Name] = true })
		return flags
	}
	for _, verb := range strings.Fields("info du mv rm set quota check snapshot versions changes restore release protect unprotect schedule clone children flatten") {
		common := flagsOf("db", verb)
		for _, path := range [][]string{{verb}, {"volume", verb}, {"fs", verb}} {
			have := flagsOf(path...)
			for flag := range maps.Keys(common) {
				if !have[flag] {
					t.Errorf("%q lacks --%s", path, flag)
				}
			}
		}
	}
	flagsOf("fs", "mount")
}

func TestHelpFitsOneScreen(t *testing.T) {
	help := printed(t, "--help")
	if lines := strings.Count(help, "\n"); lines > 23 || help != printed(t) || help != printed(t, "help") { // The prompt takes the 24th line.
		t.Errorf("%d lines:\n%s", lines, help)
	}
	if n := strings.Count(help, "\n  "); n != 13 {
		t.Errorf("%d commands:\n%s", n, help)
	}
	all := printed(t, "help", "commands")
	for _, c := range commandTree(&cli.App{}).Commands() {
		if listed := strings.Contains(all, "\n  "+c.Name()+" "); listed != c.IsAvailableCommand() {
			t.Errorf("%s: in the list of all commands: %v", c.Name(), listed)
		}
	}
}
