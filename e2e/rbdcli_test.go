package e2e_test

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// rbdStep is a command line of rbd, and what must come of it. In the texts, TIME,
// ID and NUM stand for what differs from run to run; \r is shown as ^.
type rbdStep struct {
	line string
	code int
	out  string
	err  string
}

var rbdVarying = []struct{ re, word string }{
	{`[A-Z][a-z]{2} [A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d \d{4}`, "TIME"},
	{`\b[0-9a-f]{16}\b`, "ID"},
	{`("id":|"snapshot_id":|<id>)\d+`, "${1}NUM"},
	{` {0,6}\d+( +s[12] )`, "NUM$1"},
	{`(\^[A-Z][a-z ]+: \d+% complete\.\.\.)+(done|failed)`, "PROGRESS $2"},
}

func rbdText(s string) string {
	s = strings.ReplaceAll(s, "\r", "^")
	for _, v := range rbdVarying {
		s = regexp.MustCompile(v.re).ReplaceAllString(s, v.word)
	}
	return s
}

// rbd runs command lines as a user of rbd types them.
func (s *server) rbd(steps []rbdStep) {
	s.t.Helper()
	path := filepath.Join(s.dir, "rbd")
	if _, err := os.Lstat(path); err != nil {
		if err := os.Symlink(atollPath, path); err != nil {
			s.t.Fatal(err)
		}
	}
	env := append(append([]string{}, s.env...), "ATOLL_SERVER="+s.socket())
	for _, st := range steps {
		args := strings.Fields(st.line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "DIR", s.dir)
		}
		r := command(s.t, env, "", path, args...)
		out, err := rbdText(r.out), strings.ReplaceAll(rbdText(r.err), s.dir, "DIR")
		if r.code != st.code || out != st.out || err != st.err {
			s.t.Errorf("rbd %s: status %d, want %d\n%s%s\nwant:\n%s%s", st.line, r.code, st.code, out, err, st.out, st.err)
		}
	}
}

// A benchmark sends as many bytes as it was told, and says so as rbd does.
func TestRBDBench(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.create("a", "64M")
	for options, want := range map[string]string{
		"--io-type write --io-total 8M": `bench  type write io_size 4096 io_threads 16 bytes 8388608 pattern sequential
  SEC       OPS   OPS/SEC   BYTES/SEC
( +\d+ +\d+ +[\d.e+]+ +[\d.]+ \w+/s
)*elapsed: \d+   ops: 2048   ops/sec: [\d.e+]+   bytes/sec: [\d.]+ \w+/s
`,
		"--io-type rw --rw-mix-read 100 --io-pattern rand --io-size 64K --io-total 1M --io-threads 2": `bench  type readwrite read:write=100:0 io_size 65536 io_threads 2 bytes 1048576 pattern random
  SEC       OPS   OPS/SEC   BYTES/SEC
( +\d+ +\d+ +[\d.e+]+ +[\d.]+ \w+/s
)*elapsed: \d+   ops: 16   ops/sec: [\d.e+]+   bytes/sec: [\d.]+ \w+/s
read_ops: 16   read_ops/sec: [\d.e+]+   read_bytes/sec: [\d.]+ \w+/s
write_ops: 0   write_ops/sec: 0   write_bytes/sec: 0 B/s
`,
	} {
		if out := s.atoll(append(strings.Fields("rbd bench a"), strings.Fields(options)...)...); !regexp.MustCompile("^" + want + "$").MatchString(out) {
			t.Errorf("%s:\n%s", options, out)
		}
	}
	var used struct {
		Images []struct{ UsedBytes int64 }
	}
	s.ask(&used, "volume", "du", "a")
	if n := used.Images[0].UsedBytes; n <= 0 || n > 8<<20 {
		t.Errorf("8 MiB were written; the image holds %d bytes", n)
	}
	s.atoll("volume", "snapshot", "a", "--name", "one")
	var d struct{ SizeBytes, DataBytes, ZeroBytes int64 }
	if s.ask(&d, "volume", "changes", "a@one"); d.SizeBytes != 64<<20 || d.DataBytes != 0 || d.ZeroBytes != 0 {
		t.Errorf("changes since the snapshot: %+v", d)
	}
}

// An export whose reader goes away ends with an error, and one that is
// interrupted too; neither leaves the version that it read, nor its file.
func TestBrokenExport(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.create("disk1", "64M")
	s.pattern("disk1", 1, 0, 32<<20)
	start := func(args ...string) (*exec.Cmd, io.ReadCloser) {
		t.Helper()
		cmd := exec.Command(atollPath, args...)
		cmd.Env = append(append([]string{}, s.env...), "ATOLL_SERVER="+s.socket())
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(out, make([]byte, 1<<20)); err != nil {
			t.Fatal(err)
		}
		return cmd, out
	}
	for _, format := range []string{"1", "2"} {
		cmd, out := start("rbd", "export", "disk1", "-", "--no-progress", "--export-format", format)
		out.Close()
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 32 {
			t.Errorf("format %s, broken pipe: %v", format, err)
		}
		cmd, out = start("volume", "export", "disk1", "-", "--export-format", format)
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, out)
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 130 {
			t.Errorf("format %s, interrupted: %v", format, err)
		}
	}
	eventually(t, "no versions are left", func() bool {
		var all struct{ Versions []versionJSON }
		s.ask(&all, "volume", "versions", "disk1", "--all")
		return len(all.Versions) == 0
	})
}

const rbdInfo = `rbd image 'a':
	size 64 MiB in 16 objects
	order 22 (4 MiB objects)
	snapshot_count: 1
	id: ID
	block_name_prefix: rbd_data.ID
	format: 2
	features: layering, exclusive-lock, object-map, fast-diff, deep-flatten
	op_features: 
	flags: 
	create_timestamp: TIME
	access_timestamp: TIME
	modify_timestamp: TIME
`

// The answers here are those that rbd 16.2 gave to the same command lines.
func TestRBDCommands(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	s.rbd([]rbdStep{
		{"ls", 0, "", ""},
		{"create a --size 64", 0, "", ""},
		{"create a --size 64M", 17, "", "rbd: create error: (17) File exists\n  → choose another name\n"},
		{"create noz", 22, "", "rbd: must specify --size <M/G/T>\n"},
		{"create rbd/odd --size 12587000B --stripe-unit 64K --stripe-count 4", 0, "", ""},
		{"snap create a@s1", 0, "", "PROGRESS done.\n"},
		{"snap create nope@s1", 2, "", "rbd: error opening image nope: (2) No such file or directory\n"},
		{"snap create a", 22, "", "rbd: snapshot name was not specified\n"},
		{"snap create a@s1@s2", 22, "", "rbd: invalid spec 'a@s1@s2'\n"},
		{"snap protect --image a --snap s1", 0, "", ""},
		{"snap ls a", 0, "SNAPID  NAME  SIZE    PROTECTED  TIMESTAMP               \nNUM  s1    64 MiB  yes        TIME\n", ""},
		{"snap ls a --format json", 0, `[{"id":NUM,"name":"s1","size":67108864,"protected":"true","timestamp":"TIME"}]` + "\n", ""},
		{"snap ls a --format xml", 0, "<snapshots><snapshot><id>NUM</id><name>s1</name><size>67108864</size><protected>true</protected><timestamp>TIME</timestamp></snapshot></snapshots>\n", ""},
		{"ls", 0, "a\nodd\n", ""},
		{"ls -l rbd", 0, "NAME  SIZE    PARENT  FMT  PROT  LOCK\na     64 MiB            2            \na@s1  64 MiB            2  yes       \nodd   12 MiB            2            \n", ""},
		{"ls --format json", 0, `["a","odd"]` + "\n", ""},
		{"ls -l -p rbd --format json", 0, `[{"image":"a","id":"ID","size":67108864,"format":2},{"image":"a","id":"ID","snapshot":"s1","snapshot_id":NUM,"size":67108864,"format":2,"protected":"true"},{"image":"odd","id":"ID","size":12587000,"format":2}]` + "\n", ""},
		{"ls nopool", 2, "", "rbd: error opening pool 'nopool': (2) No such file or directory\nrbd: listing images failed: (2) No such file or directory\n"},
		{"info a", 0, rbdInfo, ""},
		{"info a@s1", 0, rbdInfo + "\tprotected: True\n", ""},
		{"info a@nope", 2, "", "rbd: error setting snapshot context: (2) No such file or directory\n"},
		{"bench a", 22, "", "rbd: --io-type must be specified.\n"},
		{"bench nope --io-type read", 2, "", "rbd: error opening image nope: (2) No such file or directory\n"},
		{"bench a --io-type read --io-size 128M --io-threads 2", 22, "", "rbd: io-size 128 MiB larger than image size 64 MiB\nbench failed: (22) Invalid argument\n"},
		{"info nope", 2, "", "rbd: error opening image nope: (2) No such file or directory\n"},
		{"info", 22, "", "rbd: image name was not specified\n"},
		{"info a b c", 1, "", "rbd: too many arguments\n"},
		{"info a --bogus", 1, "", "rbd: unrecognised option '--bogus'\n"},
		{"snap rm a@s1", 16, "", "PROGRESS failed.\nrbd: snapshot 's1' is protected from removal.\n"},
		{"snap rm a@nope", 2, "", "PROGRESS failed.\nrbd: failed to remove snapshot: (2) No such file or directory\n"},
		{"snap purge a", 0, "rbd: error removing snapshot(s) 's1', which is protected - these must be unprotected with `rbd snap unprotect`.\n", "PROGRESS failed.\n"},
		{"rm a", 39, "", "PROGRESS failed.\nrbd: image has snapshots - these must be deleted with 'rbd snap purge' before the image can be removed.\n"},
		{"rm a@s1", 22, "", "rbd: snapshot name specified for a command that doesn't use it\n"},
		{"rm nope", 2, "", "PROGRESS failed.\nrbd: delete error: (2) No such file or directory\n"},
		{"resize a --size 32M", 22, "", "rbd: shrinking an image is only allowed with the --allow-shrink flag\n"},
		{"resize a -s 128M --no-progress", 0, "", ""},
		{"clone a@s1 c", 0, "", ""},
		{"children a@s1", 0, "rbd/c\n", ""},
		{"children a --format json", 0, `[{"pool":"rbd","pool_namespace":"","image":"c"}]` + "\n", ""},
		{"image-meta set a k v", 0, "", ""},
		{"image-meta set a k2 v2", 0, "", ""},
		{"image-meta get a k", 0, "v\n", ""},
		{"image-meta list a", 0, "There are 2 metadata on this image:\n\nKey  Value\nk    v    \nk2   v2   \n", ""},
		{"image-meta list a --format json", 0, `{"k":"v","k2":"v2"}` + "\n", ""},
		{"image-meta rm a k", 0, "", ""},
		{"image-meta get a k", 2, "", "failed to get metadata k of image : (2) No such file or directory\nrbd: getting metadata failed: (2) No such file or directory\n"},
		{"status a --format json", 0, `{"watchers":[]}` + "\n", ""},
		{"export a", 22, "", "rbd: path was not specified\n"},
		{"merge-diff DIR/x", 22, "", "rbd: second diff was not specified\n"},
		{"create b --size 12x", 1, "", "rbd: the argument for option '--size' is invalid\n"},
		{"mirror image enable a", 95, "", "rbd: this is not done here: (95) Operation not supported\n  → between two Atoll clusters: atoll mirror\n"},
		{"mv c d --no-progress", 0, "", ""},
		{"mv c d", 2, "", "rbd: rename error: (2) No such file or directory\n"},
		{"trash mv d", 0, "", ""},
		{"trash ls", 0, "ID d\n", ""},
		{"trash ls --format json", 0, `[{"id":"ID","name":"d"}]` + "\n", ""},
		{"config image set a rbd_qos_iops_limit 100", 0, "", ""},
		{"config image get a rbd_qos_iops_limit", 0, "100\n", ""},
	})
	if out := s.atoll("volume", "limits", "a"); !strings.Contains(out, "iops") || !strings.Contains(out, "100") {
		t.Errorf("rbd_qos_iops_limit is no limit:\n%s", out)
	}
	s.rbdStreams()
	s.checkAll()
}

// rbdStreams moves images of odd sizes in and out under rbd's names.
func (s *server) rbdStreams() {
	t := s.t
	t.Helper()
	src, back := filepath.Join(s.dir, "src"), filepath.Join(s.dir, "back")
	image(t, src, 5000001, 7)
	s.rbd([]rbdStep{
		{"import DIR/nofile z", 2, "", "rbd: error opening DIR/nofile\nrbd: import failed: (2) No such file or directory\n"},
		{"import DIR/src img", 0, "", "PROGRESS done.\n"},
		{"import DIR/src img --no-progress", 17, "", "rbd: image creation failed\nrbd: import failed: (17) File exists\n  → choose another name\n"},
		{"export img DIR/back", 0, "", "PROGRESS done.\n"},
		{"export img DIR/back", 17, "", "rbd: export error: (17) File exists\n"},
		{"snap create img@20260101 --no-progress", 0, "", ""}, // only digits: rbd allows it
		{"export-diff img@20260101 DIR/d1 --no-progress", 0, "", ""},
	})
	a, err := os.ReadFile(src)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(back)
	if err != nil || !bytes.Equal(a, b) {
		t.Errorf("%d bytes went in and %d others came out, %v", len(a), len(b), err)
	}
	// The other names keep the exact size, too; until something longer is written over it.
	s.atoll("volume", "import", src, "exact", "-q")
	s.atoll("volume", "clone", "exact", "exact2")
	for _, name := range []string{"exact", "exact2"} {
		if got := s.atoll("volume", "export", name, "-", "-q"); got != string(a) {
			t.Errorf("%s: %d bytes went in and %d others came out", name, len(a), len(got))
		}
	}
	longer := filepath.Join(s.dir, "longer")
	image(t, longer, 5001216, 8)
	s.atoll("volume", "import", longer, "exact", "--overwrite", "-q")
	if got := s.atoll("volume", "export", "exact", "-", "-q"); len(got) != 5001216 {
		t.Errorf("written over: %d bytes", len(got))
	}
	s.pattern("img", 5, 1<<20, 10000)
	s.rbd([]rbdStep{
		{"resize img --size 6000003B --no-progress", 0, "", ""},
		{"snap create img@s2 --no-progress", 0, "", ""},
		{"diff img@s2 --from-snap 20260101", 0, "Offset   Length  Type\n1048576  12288   data\n", ""},
		{"export-diff --from-snap 20260101 img@s2 DIR/d2 --no-progress", 0, "", ""},
		{"export-diff --from-snap nope img@s2 DIR/d3", 2, "", "PROGRESS failed.\nrbd: export-diff error: (2) No such file or directory\n  → version \"nope\" of volume \"img\": does not exist\n"},
		{"create copy --size 1G", 0, "", ""},
		{"import-diff DIR/d2 copy --no-progress", 22, "", "rbd: import-diff failed: (22) Invalid argument\n  → import diff: start snapshot '20260101' does not exist in the image, aborting: does not exist\n"},
		{"import-diff DIR/d1 copy --no-progress", 0, "", ""},
		{"import-diff DIR/d2 copy --no-progress", 0, "", ""},
		{"import-diff DIR/d2 copy --no-progress", 17, "", "rbd: import-diff failed: (17) File exists\n  → import diff: end snapshot 's2' already exists, aborting: already exists\n"},
		{"merge-diff DIR/d1 DIR/d2 DIR/m --no-progress", 0, "", ""},
		{"create merged --size 1M", 0, "", ""},
		{"import-diff DIR/m merged --no-progress", 0, "", ""},
		{"export --export-format 2 copy DIR/v2 --no-progress", 0, "", ""},
		{"import --export-format 2 DIR/v2 copy2 --no-progress", 0, "", ""},
		{"export --export-format 2 copy2 DIR/v2b --no-progress", 0, "", ""},
		{"deep cp img copy3 --no-progress", 0, "", ""},
		{"cp img@20260101 copy4 --no-progress", 0, "", ""},
	})
	s.same("copies", "img@s2", "copy@s2", "copy2@s2", "merged")
	s.same("copies of the first snapshot", "img@~20260101", "copy@~20260101", "copy2@~20260101", "copy4")
	one, err := os.ReadFile(filepath.Join(s.dir, "v2"))
	if err != nil {
		t.Fatal(err)
	}
	two, err := os.ReadFile(filepath.Join(s.dir, "v2b"))
	if err != nil || !bytes.Equal(one, two) {
		t.Errorf("exporting what was imported gives other bytes: %d and %d, %v", len(one), len(two), err)
	}
}
