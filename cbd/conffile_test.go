package cbd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// confCases has texts of client.conf with what summary makes of them, or a part of the error.
func confCases() map[string]string {
	const clean, read = "atoll.preciseOpen=true\natoll.token=a#b\natoll.timeoutMS=3000\nmds.listen.addr=h:1,h:2\n", "true a#b 3 h:1,h:2"
	const server = "mds.listen.addr=h:1\n"
	return map[string]string{
		clean: read,
		"\ufeff" + strings.ReplaceAll(clean, "\n", "\r\n"):                          read,
		"\xff\xfe" + strings.Join(strings.Split(clean, ""), "\x00") + "\x00":        read,
		strings.ReplaceAll(clean, "\n", " # caf\xe9\r"):                             read,
		strings.NewReplacer("=", ` = "`, "\n", "\"; why\n").Replace(clean):          read,
		strings.NewReplacer("=", "=“", "\n", "”\n").Replace(clean):                  read,
		strings.ToLower(strings.Replace(clean, "true", "Yes#why", 1)):               read,
		clean + "atoll.writeback=none\n#atoll.token=c\n[other]\nmds.rpcTimeoutMS\n": read,

		server + "atoll.writeback=ture":  `line 2: atoll.writeback: "ture": want true or false`,
		server + "atoll.timeoutMS=3s":    `line 2: atoll.timeoutMS: "3s": want milliseconds`,
		server + "atoll.caFile: /ca.pem": "line 2: want KEY=VALUE",
		"\nmds.listen.addr=h":            "line 2: mds.listen.addr",
		"m\x00d\x00":                     "line 1 has a NUL byte",
	}
}

func writeConf(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "client.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func summary(c *conf, err error) string {
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(c.precise, " ", c.token, " ", c.timeout.Seconds(), " ", strings.Join(c.servers, ","))
}

func TestConfAsSaved(t *testing.T) {
	for text, want := range confCases() {
		if got := summary(readConf(writeConf(t, text))); !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
}

func TestPythonReadsConfAlike(t *testing.T) {
	const script = `
import sys
sys.path.insert(0, "../python")
import curvefs
for path in sys.argv[1:]:
    try:
        c = curvefs._Conf(path)
        print("%s %s %g %s" % (str(c.precise).lower(), c.token, c.timeout, ",".join(c.servers)))
    except ValueError as e:
        print(e)
`
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("needs python3")
	}
	args, texts := []string{"-B", "-c", script}, []string{}
	for text := range confCases() {
		args, texts = append(args, writeConf(t, text)), append(texts, text)
	}
	out, err := exec.CommandContext(t.Context(), python, args...).CombinedOutput()
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err != nil || len(lines) != len(texts) {
		t.Fatalf("%v:\n%s", err, out)
	}
	for i, text := range texts {
		if want := confCases()[text]; !strings.Contains(lines[i], want) {
			t.Errorf("%q: %s; want %s", text, lines[i], want)
		}
	}
}
