package demo

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// hasGoSources reports whether dir is the src directory of a Go installation. A machine
// that got Atoll from a package usually has none.
func hasGoSources(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "runtime"))
	return filepath.IsAbs(dir) && err == nil
}

// copyProgram fills a new directory with the real data that every machine has: this program.
func copyProgram(dir string) error {
	in, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer in.Close()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	out, err := os.Create(filepath.Join(dir, "atoll"))
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
