package rigtest

import (
	"fmt"
	iofs "io/fs"
	"os"
	"os/exec"
	"path/filepath"
)

// MainPackage is the import path of the program under test.
const MainPackage = "github.com/atollstore/atoll/cmd/atoll"

// Program returns the path in ATOLL_BINARY, or else builds the program under test into dir.
func Program(dir string) (string, error) {
	if given := os.Getenv("ATOLL_BINARY"); given != "" {
		return given, nil
	}
	path := filepath.Join(dir, "atoll")
	return path, Build(path, "-ldflags=-w", MainPackage)
}

// Build runs "go build" with the arguments, and writes a static program to path.
func Build(path string, args ...string) error {
	cmd := exec.Command("go", append([]string{"build", "-o", path}, args...)...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", filepath.Base(path), err, out)
	}
	return nil
}

// TouchSources lists the program's sources below the repository's root, so that "go test" reuses no result after they
// have changed. That works only inside a test, not in TestMain.
func TouchSources(root string) error {
	for _, dir := range []string{"cmd", "internal", "web"} {
		if err := filepath.WalkDir(filepath.Join(root, dir), func(_ string, _ iofs.DirEntry, err error) error { return err }); err != nil {
			return fmt.Errorf("list the sources: %w", err)
		}
	}
	return nil
}
