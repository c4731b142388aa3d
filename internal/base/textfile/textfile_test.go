package textfile

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// savedForms returns text as various editors and shells save it.
func savedForms(text string) []string {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	forms := []string{text, crlf, "\ufeff" + crlf, strings.ReplaceAll(text, "\n", "\r"), strings.TrimSuffix(text, "\n")}
	for _, order := range []binary.AppendByteOrder{binary.LittleEndian, binary.BigEndian} {
		var data []byte
		for _, unit := range utf16.Encode([]rune("\ufeff" + crlf)) {
			data = order.AppendUint16(data, unit)
		}
		forms = append(forms, string(data))
	}
	return forms
}

// accepts is a login that knows one password.
func accepts(right string) func(string) error {
	return func(password string) error {
		if password != right {
			return atoll.ErrDenied
		}
		return nil
	}
}

func TestSecretsAsSaved(t *testing.T) {
	const secret = "sé#密码"
	for _, typed := range []string{"X\n", "\nX\n\n", "# why\nX\n# more\n", `"X"` + "\n", "'X' # why\n", "“X”\n", "  X \t\n", "X # why\n"} {
		for _, saved := range savedForms(strings.ReplaceAll(typed, "X", secret)) {
			path := write(t, saved)
			if token, err := ReadToken(path); token != secret || err != nil {
				t.Errorf("token in %q: %q, %v", saved, token, err)
			}
			p, err := ReadPassword(path)
			if err != nil {
				t.Fatal(err)
			}
			// The second form is what earlier releases read, and may have set.
			for _, right := range []string{secret, strings.TrimRight(saved, "\r\n")} {
				if got, err := p.Try(accepts(right)); got != right || err != nil {
					t.Errorf("password in %q: %q, %v; want %q", saved, got, err, right)
				}
			}
		}
	}
}

func TestPlainPasswordNeedsNoTrial(t *testing.T) {
	p, err := ReadPassword(write(t, "two words#1\r\n"))
	if got, certain := p.Plain(); got != "two words#1" || !certain || err != nil {
		t.Errorf("%q, %v, %v", got, certain, err)
	}
}

func TestAmbiguousSecrets(t *testing.T) {
	path := write(t, "# why\nhidden1\n\nhidden2\n")
	p, err := ReadPassword(path)
	if err != nil {
		t.Fatal(err)
	}
	_, refused := p.Try(accepts("hidden1"))
	if !errors.Is(refused, atoll.ErrDenied) {
		t.Fatalf("two lines: %v", refused)
	}
	tokenError := func(text string) error { _, err := ReadToken(write(t, text)); return err }
	for want, err := range map[string]error{
		":4: a second line of text after line 2; want one password": refused,
		":2: a second line of text after line 1; want one token":    tokenError("hidden1\nhidden2"),
		":2: a stray quote":     tokenError("\n\"hidden"),
		"line 1 has a NUL byte": tokenError("h\x00i\x00"),
		"larger than 1 MiB":     tokenError(strings.Repeat("x", MaxBytes+1)),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%v; want %q and no secret", err, want)
		}
	}
}

func TestReadNewPassword(t *testing.T) {
	for typed, want := range map[string]string{"pw\n": "pw", "\npw\n": "pw", "# pw\n": "# pw", "#pw\n": "#pw", "\"pw\" \n": `"pw" `, "\n": ""} {
		for _, saved := range savedForms(typed) {
			if saved == "\rpw\r" {
				continue // A lone CR can be part of a new password.
			}
			if got, err := ReadNewPassword(strings.NewReader(saved)); got != want || err != nil {
				t.Errorf("%q: %q, %v; want %q", saved, got, err, want)
			}
		}
	}
	if got, err := ReadNewPassword(strings.NewReader("# why\npw\n")); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("after a comment: %q, %v", got, err)
	}
	stillOpen := io.MultiReader(strings.NewReader("#pw\nlogin: me\n"), iotest.ErrReader(errors.New("read on")))
	if got, err := ReadNewPassword(stillOpen); got != "#pw" || err != nil {
		t.Errorf("an open pipe: %q, %v", got, err)
	}
}

func TestExpandHome(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("~/old", 0o700); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"~/new": "/home/me/new", "~/old": "~/old", "a/~/b": "a/~/b", "~no-such-user/x": "~no-such-user/x"} {
		if got := ExpandHome(path); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, seed := range savedForms("# why\nkey = \"é\" # more\n") {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := Decode(data)
		if err == nil && (strings.ContainsAny(text, "\r\x00") || strings.HasPrefix(text, "\ufeff")) {
			t.Errorf("%q becomes %q", data, text)
		}
		if slices.ContainsFunc(contentLines(text), func(l line) bool { return !strings.Contains(l.text, Value(l.text)) }) {
			t.Errorf("a value of %q is not part of its line", text)
		}
	})
}
