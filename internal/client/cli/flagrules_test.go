package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// fullTree returns the native commands, with stand-ins for those that run a server.
func fullTree(app *App) *cobra.Command {
	root := New(app, "test")
	root.AddCommand(app.CheckCommand(nil), app.ClusterCommand(nil, nil))
	for _, name := range []string{"server", "setup", "demo"} {
		root.AddCommand(&cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}})
	}
	return root
}

// A rule with a misspelled command or flag would refuse nothing.
func TestFlagRulesNameWhatExists(t *testing.T) {
	root := fullTree(&App{})
	for path, rules := range flagRules() {
		cmd, _, err := root.Find(strings.Fields(path))
		if err != nil || cmd.CommandPath() != "atoll "+path {
			t.Errorf("there is no command %q", path)
			continue
		}
		for _, rule := range rules {
			for _, name := range rule.flags {
				if cmd.Flag(name) == nil {
					t.Errorf("%q has no flag --%s", path, name)
				}
			}
		}
	}
}

func TestFlagsWithoutEffectAreRefused(t *testing.T) {
	for _, name := range []string{"SERVER", "USER", "PASSWORD_FILE", "TOKEN_FILE", "CA_FILE"} {
		t.Setenv("ATOLL_"+name, "")
	}
	t.Setenv("ATOLL_RUNTIME_DIR", filepath.Join(t.TempDir(), "none"))
	const reachesServer = "no local server is running"
	for line, want := range map[string]string{
		"user passwd alice --keep --no-password":       "--keep cannot be combined with --no-password",
		"user passwd alice --keep=false --no-password": reachesServer,
		"user add alice --no-password --directory=":    `--directory "" would have no effect`,
		"s3 key create --bucket=":                      `--bucket "" would have no effect`,
		"s3 key create --bucket b --prefix=":           `--prefix "" would have no effect`,
		"s3 key create --expires=":                     `--expires "" would have no effect`,
		"token create --ttl 0":                         `--ttl "0" would have no effect`,
		"token create":                                 reachesServer,
		"fs quota photos:/ --size 1G --uid=":           `--uid "" would have no effect`,
		"fs quota photos:/ --size 1G --uid 0":          reachesServer,
		"remote restore vault disk1 --as=":             `--as "" would have no effect`,
		"rm photos:/secret --now":                      "--now does not apply to a path",
		"fs remove photos:/secret --now":               "--now does not apply to a path",
		"rm photos --now --yes":                        reachesServer,
		"mkdir photos:/a --owner alice":                "--owner does not apply to a path",
		"fs deleted photos:/2024 --days 0":             "a whole file system",
		"fs deleted photos --days 0":                   reachesServer,
		"cp --recursive=false a photos:/":              "always copied recursively",
		"rm --versions disk1@monday --yes":             "without a version",
		"status -o json --format plain":                "--format plain cannot be combined with --output json",
		"status -o table --format plain":               reachesServer,
		"mount --read-only":                            "--read-only needs the command's arguments",
		"volume attach disk1 --foreground --mkfs ext4": "--foreground cannot be combined with --mkfs",
		"volume import disk.img disk1 --force":         "--force needs --overwrite",
		"volume export disk1 f --resume --allow-holes": "--allow-holes cannot be combined with --resume",
		"trash purge --all --expired-before 1d --yes":  "--all cannot be combined with --expired-before",
		"db import dump.rdb db0 --discard":             "--discard needs --overwrite",
		"check --disk /mnt/a":                          "--disk needs --data",
		"python --dir /tmp":                            "--dir needs --env or --wheel",
		"cluster recover":                              "[data] is required",
		"server --user atoll":                          "--user is for commands that call a server",
		"rm disk1 --password-file alice.txt":           "--password-file needs --user",
		"rm disk1 --token-file other-cluster":          "--token-file needs --server",
		"rm disk1 --token-file f --server unix:/none":  "--token-file is for a server on TCP",
		"volume attach disk1 --shared --read-only":     "--shared cannot be combined with --read-only",
		"volume export disk1 f -o jsonl --format json": "--format json cannot be combined with --output jsonl",
		"volume import f disk1 -o table --format json": "--format json cannot be combined with --output table",
		"status --ca-file ca.pem":                      "--ca-file needs --server",
	} {
		var stderr strings.Builder
		app := &App{App: client.App{In: strings.NewReader(""), Out: io.Discard, Err: &stderr}}
		code := Run(t.Context(), app, fullTree(app), strings.Fields(line))
		if !strings.Contains(stderr.String(), want) || (code == client.ExitUsage) == (want == reachesServer) {
			t.Errorf("atoll %s: exit code %d, %q; want %q", line, code, stderr.String(), want)
		}
	}
}

// existingVolume is a server on which every volume exists.
type existingVolume struct{ fakeServer }

func (*existingVolume) CreateVolume(context.Context, *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	return nil, atoll.ErrExist
}

func TestOverwriteRefusesOtherSettings(t *testing.T) {
	v := &atollv1.Volume{Name: "disk1", SizeBytes: 1 << 20, Replicas: 1, Redundancy: "replicas=1", Cache: "writeback"}
	serveFake(t, &existingVolume{fakeServer{volumes: []*atollv1.Volume{v}}})
	image := filepath.Join(t.TempDir(), "disk.raw")
	if err := os.WriteFile(image, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, flag := range []string{"size=2M", "replicas=3", "redundancy=ec=2+1", "min-replicas=1", "cache=writethrough", "class=ssd", "compress"} {
		name, _, _ := strings.Cut(flag, "=")
		code, _, stderr := run(t, "volume", "import", image, "disk1", "--overwrite", "--"+flag)
		if code != client.ExitUsage || !strings.Contains(stderr, "another --"+name) {
			t.Errorf("--%s: exit code %d, %q", flag, code, stderr)
		}
	}
	same := ImportOptions{Req: atollv1.CreateVolumeRequest{SizeBytes: 1 << 20, Replicas: 1, Cache: "writeback", DiskClass: "any"}}
	if err := same.checkKeptSettings(v); err != nil {
		t.Errorf("the volume's own settings: %v", err)
	}
}

func TestExportToOutputKeepsNoSecondFile(t *testing.T) {
	app := &App{App: client.App{Out: io.Discard}}
	for _, f := range []FileFlags{{Path: "-", resume: true}, {Path: "-", checksum: true}} {
		if err := app.Write(f, func(io.Writer) error { return nil }); client.ExitCode(err) != client.ExitUsage {
			t.Errorf("%+v: %v", f, err)
		}
	}
}
