package server

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/node"
)

// loadText loads a configuration file with a new data directory.
func loadText(t *testing.T, text string, args ...string) (*Config, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "atoll.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return load(t, []string{"ATOLL_CONFIG=" + file, "ATOLL_DATA=" + filepath.Join(filepath.Dir(file), "data")}, args...)
}

func TestConfigFileAsSaved(t *testing.T) {
	t.Setenv("HOME", "/home/me")
	const clean = "memory = \"2 GiB\"\ndisk = [\"/mnt/a,b\", \"~/c\"]\ntrash-keep = \"1w\"\nscrub-rate = \"8 MiB/s\"\n"
	for _, text := range []string{
		clean, "\ufeff" + strings.ReplaceAll(clean, "\n", "\r\n"), strings.ReplaceAll(clean, "\n", " # caf\xe9\r"), strings.ReplaceAll(clean, `"`, "'"),
		"\xff\xfe" + strings.Join(strings.Split(clean, ""), "\x00") + "\x00",
	} {
		c, err := loadText(t, text)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		if c.Memory != 2<<30 || !slices.Equal(c.Disks, []string{"/mnt/a,b", "/home/me/c"}) || c.TrashKeep != 7*24*time.Hour || c.ScrubRate != 8<<20 {
			t.Errorf("%q: %+v", text, c)
		}
		if _, from := origin(c, "trash-keep"); !strings.HasSuffix(from, ":3") {
			t.Errorf("%q: trash-keep is from %s", text, from)
		}
	}
}

func TestCommasInLists(t *testing.T) {
	for text, want := range map[string][]string{
		`disk = "/a, /b"`: {"/a", "/b"}, `disk = ["/a,/b", "/c"]`: {"/a", "/b", "/c"}, `disk = ['/a"b', "/c,d"]`: {`/a"b`, "/c,d"}, `disk = []`: nil,
	} {
		if c, err := loadText(t, text); err != nil || !slices.Equal(c.Disks, want) {
			t.Errorf("%s: %+v, %v", text, c, err)
		}
	}
	used := t.TempDir()
	if err := os.WriteFile(filepath.Join(used, node.IdentityFile), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := splitList(joinList([]string{used + ",b"})); !slices.Equal(got, []string{used, "b"}) {
		t.Errorf("disks that were formatted separately: %q", got)
	}
	c, err := loadText(t, `roles = ["controller,node"]`, "--disk", `"/a,b",/c`)
	if err != nil || !slices.Equal(c.Roles, []string{"controller", "node"}) || !slices.Equal(c.Disks, []string{"/a,b", "/c"}) {
		t.Errorf("%+v, %v", c, err)
	}
}

// Errors of LoadConfig and CheckStart name the line and the cause, and show no secret.
func TestConfigFileErrors(t *testing.T) {
	for line, want := range map[string]string{
		`disk_limit = "1G"`:                      `did you mean "disk-limit"?`,
		`ATOLL_NBD = "none"`:                     `did you mean "nbd"?`,
		`memory = 8G`:                            "text needs quotes",
		`token = “hidden”`:                       "straight quotes",
		`token = "hidden`:                        "read configuration",
		`token: hidden`:                          `want key = "value"`,
		`token = "***"`:                          "hides a secret",
		`; why`:                                  "comments begin with #",
		`[server]`:                               "no sections",
		`rack = "again"`:                         "already defined",
		"host = \"caf\xe9\"":                     "not UTF-8",
		`trash-keep = 7`:                         "no unit",
		`log-level = "loud"`:                     "want debug",
		`log-format = "xml"`:                     "want text or json",
		`listen = "127.0.0.1:65535"`:             "want a port up to 65533",
		`listen = "none"`:                        "want host:port",
		`nbd = "127.0.0.1:99999"`:                "want a port",
		`redis = "127.0.0.1:7401"`:               "taken by the setting listen",
		`disk = ["/a", "/a/"]`:                   "named twice",
		`disk = "/dev/null"`:                     "not a directory",
		`roles = "node"`:                         "cannot create a cluster",
		`nbd-tls-ca = "/dev/null/missing"`:       "missing",
		"token = 'hidden'\njoin = '127.0.0.1:1'": "does not begin with",
	} {
		c, err := loadText(t, "rack = 'r'\n"+line+"\n")
		if err == nil {
			err = c.CheckStart()
		}
		if err == nil || !strings.Contains(err.Error(), "atoll.toml:2") || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v; want line 2 and %q", line, err, want)
		}
	}
	c, err := loadText(t, "")
	if err != nil || c.CheckStart() != nil {
		t.Errorf("the defaults: %v, %v", err, c.CheckStart())
	}
}

// The output of --show-config is a configuration file for the same settings.
func TestShownConfigReadsBack(t *testing.T) {
	random := rand.New(rand.NewPCG(21, 1))
	for range 20 {
		name := strings.Map(func(rune) rune { return []rune(`a,"\'#é盘=`)[random.IntN(9)] }, "xxxx")
		want, err := loadText(t, "", "--rack", name, "--disk", joinList([]string{"/mnt/" + name + "a", "/b"}),
			"--disk-limit", fmt.Sprintf("%dB", random.Int64N(1<<20)<<random.IntN(40)), "--trash-keep", time.Duration(random.Int64()>>random.IntN(63)).String())
		if err != nil {
			t.Fatal(err)
		}
		var shown strings.Builder
		for _, s := range want.Settings() {
			fmt.Fprintln(&shown, s)
		}
		got, err := loadText(t, shown.String())
		if err != nil {
			t.Fatal(err)
		}
		got.Data, got.origins = want.Data, want.origins
		if !reflect.DeepEqual(got, want) || len(got.Disks) != 2 {
			t.Fatalf("%s\nreads as %+v\nwant     %+v", &shown, got, want)
		}
	}
}

func FuzzParseFile(f *testing.F) {
	for _, seed := range []string{"disk = [\"/a,b\"]\n", "memory = 8G", "[a]\nb.c = 1\n", "a = \"\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := parseFile("f", text); err != nil && !errors.Is(err, atoll.ErrInvalid) {
			t.Errorf("%q: %v", text, err)
		}
	})
}
