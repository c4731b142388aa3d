package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var wellFormedToken = "A1" + strings.Repeat("0", 64) + "::" + strings.Repeat("0", 16) + "." + strings.Repeat("a", 32)

func serverFlags(t *testing.T, args ...string) *pflag.FlagSet {
	t.Helper()
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	server.AddFlags(flags)
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	return flags
}

// loadText reads a configuration file as a server does.
func loadText(t *testing.T, text string) *server.Config {
	t.Helper()
	file := filepath.Join(t.TempDir(), "atoll.toml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := server.LoadConfig(serverFlags(t), []string{"ATOLL_CONFIG=" + file})
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	return cfg
}

// A server reads from the file what the flags said, also in another working directory.
func TestSetupFile(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	const rack = "a \"b\"\n'c' = \\"
	text := printed(t, "setup", "--dry-run", "--listen", "fd00::2", "--join", "one", "--token", wellFormedToken, "--redis", "none",
		"--data", "data", "--disk", "a", "--disk", "/mnt/b", "--roles", "node,gateway", "--rack", rack, "--memory", "1500MB", "--private-metrics")
	t.Chdir("/")
	c := loadText(t, text)
	got := slices.Concat([]string{c.Listen, c.NBD, c.Redis, c.Join, c.Token, c.Data, c.Rack}, c.Disks, c.Roles)
	want := []string{"[fd00::2]:7400", "[fd00::2]:10809", "none", "one:7400", wellFormedToken, dir + "/data", rack, dir + "/a", "/mnt/b", "node", "gateway"}
	if !slices.Equal(got, want) || c.Memory != 1500e6 || c.PrivateMetrics != listen.LoginAlways {
		t.Errorf("%q, want %q, from:\n%s", got, want, text)
	}
}

// S3 is off unless it is asked for, and then gets its default port.
func TestSetupS3(t *testing.T) {
	tiertest.Extended(t)
	for args, want := range map[string]string{
		"":                    "none",
		"--s3 127.0.0.1":      "127.0.0.1:9000",
		"--s3 127.0.0.2:9100": "127.0.0.2:9100",
		"--s3 127.0.0.1 --s3-domain a.test --s3-domain b.test": "127.0.0.1:9000 a.test b.test",
	} {
		text := printed(t, append([]string{"setup", "--dry-run", "--listen", "127.0.0.1", "--data", t.TempDir()}, strings.Fields(args)...)...)
		c := loadText(t, text)
		if got := strings.Join(append([]string{c.S3}, c.S3Domains...), " "); got != want {
			t.Errorf("%q gives %q, want %q, from:\n%s", args, got, want, text)
		}
	}
}

func TestSetupRefusesFlags(t *testing.T) {
	for args, cause := range map[string]string{
		"--disk /mnt/a":                          "--listen is required",
		"--listen=":                              "want HOST or HOST:PORT",
		"--listen 0.0.0.0":                       "--advertise",
		"--listen a --join https://b:7400":       "want HOST or HOST:PORT",
		"--listen a --join https://b":            "want HOST or HOST:PORT",
		"--listen a --join b":                    "needs --token",
		"--listen a --join b --token A1":         "cut off",
		"--listen a --token " + wellFormedToken:  "--token needs --join",
		"--listen a --roles node":                "cannot create a cluster",
		"--listen a --disk /mnt/a --disk /mnt/a": "named twice",
	} {
		_, _, err := setupConfig(serverFlags(t, append(strings.Fields(args), "--data", t.TempDir())...))
		if err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: %v, want %q", args, err, cause)
		}
	}
}

// fakeSystemd records what it is asked to change.
type fakeSystemd struct {
	failure string // The server fails to start with this message.
	changes []string
}

func (f *fakeSystemd) run(_ context.Context, program string, args ...string) (string, error) {
	switch {
	case program == "journalctl":
		return "level=INFO\natoll server: " + f.failure + "\n  → a hint", nil
	case args[0] == "show":
		return "loaded", nil
	case args[0] == "is-enabled" && slices.Contains(f.changes, "enable"):
		return "enabled", nil
	case slices.Contains([]string{"start", "stop", "enable"}, args[0]):
		f.changes = append(f.changes, args[0])
	}
	if args[0] == "start" && f.failure != "" {
		return "", errors.New("job failed")
	}
	return "", nil
}

// The command can be corrected until the server belongs to a cluster, and repeated from then on.
func TestSetupRepeated(t *testing.T) {
	data, systemd := t.TempDir(), &fakeSystemd{failure: "the token is not valid"}
	s := service{configPath: filepath.Join(t.TempDir(), "atoll", "atoll.toml"), defaultData: t.TempDir(), run: systemd.run, out: io.Discard}
	s.check = func(*server.Config) error { return nil } // The default ports may be in use.
	setUp := func(args ...string) error {
		cfg, text, err := setupConfig(serverFlags(t, append([]string{"--listen", "127.0.0.1", "--data", data}, args...)...))
		if err != nil {
			t.Fatal(err)
		}
		return s.setUp(t.Context(), cfg, text)
	}
	if err := setUp("--rack", "wrong"); err == nil || !strings.HasSuffix(err.Error(), systemd.failure) {
		t.Errorf("a failed start: %v", err)
	}
	systemd.failure = ""
	if err := errors.Join(setUp("--rack", "right"), os.WriteFile(filepath.Join(data, member.RecordFile), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	systemd.failure = "no quorum"
	if err := setUp("--rack", "right"); err == nil || !strings.HasSuffix(err.Error(), systemd.failure) {
		t.Errorf("a failed start of a member: %v", err)
	}
	for _, args := range [][]string{{"--disk", "/mnt/a"}, {"--data", t.TempDir()}} {
		if err := setUp(args...); !errors.Is(err, atoll.ErrExist) {
			t.Errorf("%s for a member: %v", args, err)
		}
	}
	if want := []string{"start", "stop", "start", "enable", "start"}; !slices.Equal(systemd.changes, want) {
		t.Errorf("systemctl %q, want %q", systemd.changes, want)
	}
	text, _ := os.ReadFile(s.configPath)
	if info, err := os.Stat(s.configPath); err != nil || info.Mode() != 0o600 || loadText(t, string(text)).Rack != "right" {
		t.Errorf("%v, %v:\n%s", info, err, text)
	}

	if err := errors.Join(os.RemoveAll(data), os.WriteFile(s.configPath, []byte(`memory = "8G"`), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := setUp(); !errors.Is(err, atoll.ErrExist) {
		t.Errorf("over a file written by hand: %v", err)
	}
}

// The packages' sample changes nothing as it is, and a server accepts all of its examples.
func TestSampleConfig(t *testing.T) {
	sample := readFile(t, "deploy/packaging/atoll.toml")
	if c := loadText(t, sample); c.Listen != "127.0.0.1:7400" {
		t.Errorf("the sample listens on %s", c.Listen)
	}
	if c := loadText(t, regexp.MustCompile(`(?m)^#(\w)`).ReplaceAllString(sample, "$1")); c.Join == "" {
		t.Error("the examples join no cluster")
	}
}
