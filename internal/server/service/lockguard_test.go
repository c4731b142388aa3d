package service

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// lockTable returns the second column of each name that the first column of the manual's table has in backticks.
func lockTable(t *testing.T) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/locks.md")
	if err != nil {
		t.Fatal(err)
	}
	table := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]*) \| ([^|]*) \| [^|]* \|$`).FindAllStringSubmatch(string(page), -1) {
		for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[1], -1) {
			table[name[1]] = row[2]
		}
	}
	return table
}

func TestEveryCallIsReviewedForLocks(t *testing.T) {
	table, words := lockTable(t), map[lockEffect]string{harmless: "harmless", refused: "refused", atServer: "server only"}
	for _, row := range rowsOnly() {
		if name := path.Base(row.procedure); row.locks == unreviewed || table[name] != words[row.locks] {
			t.Errorf("%s is %q in rpcs.go, and %q in docs/reference/locks.md", name, words[row.locks], table[name])
		}
	}
}

// eachServerSource calls fn with every file of a server's packages, except tests. The name is relative to internal.
func eachServerSource(t *testing.T, fn func(name string, source []byte)) {
	t.Helper()
	internal := os.DirFS("../..")
	for _, folder := range []string{"server", "backup", "primary", "gateway", "cluster", "medium", "storage", "catalog"} {
		err := fs.WalkDir(internal, folder, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(path.Dir(name), "test") {
				return err
			}
			source, err := fs.ReadFile(internal, name)
			fn(name, source)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Every gateway, S3 operation and named job has a row. Other background work has no name, so every package
// that sets a timer has a row too.
func TestEveryGatewayAndJobIsReviewedForLocks(t *testing.T) {
	var (
		gateway   = regexp.MustCompile(`^gateway/\w+/`)
		operation = regexp.MustCompile(`(?:\bon(?:Files|Record)\(|\boperation\{name: )"(\w+)"`)
		job       = regexp.MustCompile(`(?:periodic\.Job\{\s*Name: (?:fmt\.Sprintf\()?|\b(?:step|job)\()"([^"%]*[^"% ])`)
		timer     = regexp.MustCompile(`\btime\.(?:NewTicker|NewTimer|Tick|AfterFunc)\(|\bretry\.Every\(|\bperiodic\.(?:Loop|Tick|Start)\(`)
	)
	table, found := lockTable(t), map[string]int{}
	review := func(kind, name, file string) {
		if found[kind]++; table[name] == "" {
			t.Errorf("the %s %q of %s needs a row in docs/reference/locks.md", kind, name, file)
			table[name] = "reported"
		}
	}
	eachServerSource(t, func(file string, source []byte) {
		if dir := gateway.FindString(file); dir != "" {
			review("gateway", path.Clean(dir), file)
		} else if timer.Match(source) {
			review("package with a timer", path.Dir(file), file)
		}
		for _, name := range job.FindAllSubmatch(source, -1) {
			review("job", string(name[1]), file)
		}
		if path.Dir(file) == "gateway/s3" {
			for _, name := range operation.FindAllSubmatch(source, -1) {
				review("operation", "s3:"+string(name[1]), file)
			}
		}
	})
	if found["gateway"] == 0 || found["operation"] < 50 || found["job"] < 25 || found["package with a timer"] < 25 {
		t.Errorf("the patterns no longer fit the sources: they find only %v", found)
	}
}

func TestFullClusterNamesItsLocks(t *testing.T) {
	full, locked := []catalog.Problem{{Code: "node-full"}}, &atollv1.GetStatusResponse{LockedMedia: 1, LockedBytes: 3 << 30}
	if notes := lockedSpace(full, locked); len(notes) != 1 || !strings.Contains(notes[0].Text, "3 GiB") {
		t.Errorf("a full cluster with locks has the notes %v", notes)
	}
	if notes := append(lockedSpace(nil, locked), lockedSpace(full, &atollv1.GetStatusResponse{})...); len(notes) > 0 {
		t.Errorf("a cluster with space or without locks has the notes %v", notes)
	}
}

func TestOnlyKnownS3StoresCanBeAddedFromAnywhere(t *testing.T) {
	const vault, key = "https://store.example/bucket", "/etc/key"
	st := &catalog.State{Remotes: map[string]catalog.Remote{
		"vault": {Kind: catalog.RemoteS3, Address: vault, KeyFile: key, Proxy: "http://proxy.example"},
		"nas":   {Kind: catalog.RemoteDirectory, Address: "/mnt/a"},
	}}
	for remote, want := range map[*atollv1.Remote]bool{
		{Address: vault, KeyFile: key, ReadOnly: true}:                false,
		{Address: vault, KeyFile: key, Proxy: "http://proxy.example"}: false,
		{Address: vault, KeyFile: key, Proxy: "http://other.example"}: true,
		{Address: vault, KeyFile: key, CredentialsFile: "/etc/other"}: true,
		{Address: vault, Unencrypted: true}:                           true,
		{Address: "https://other.example/bucket", KeyFile: key}:       true,
		{Address: "/mnt/a"}:               true,
		{Address: "atoll://east.example"}: true,
		nil:                               true,
	} {
		if endangersLocks(st, &atollv1.AddRemoteRequest{Remote: remote}) != want || endangersLocks(st, &atollv1.CheckRemoteRequest{Remote: remote}) != want {
			t.Errorf("%v needs a server's machine: want %v", remote, want)
		}
	}
}
