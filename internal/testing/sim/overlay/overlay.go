// Package overlay patches Go's source files for tests, without changing them on the disk. The product is never
// built with it.
package overlay

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Patch replaces text that a file has exactly once.
type Patch struct{ File, Old, New string }

// Write writes patched copies of files below root into dir, and returns the go command's flag for them.
func Write(dir, root string, patches []Patch) (flag string, err error) {
	texts := map[string]string{}
	for _, p := range patches {
		text, seen := texts[p.File]
		if !seen {
			original, err := os.ReadFile(filepath.Join(root, p.File))
			if err != nil {
				return "", err
			}
			text = string(original)
		}
		n := strings.Count(text, p.Old)
		if n != 1 {
			return "", fmt.Errorf("%s has %q %d times, want once", p.File, p.Old, n)
		}
		texts[p.File] = strings.Replace(text, p.Old, p.New, 1)
	}
	copies := map[string]string{}
	for file, text := range texts {
		patched := filepath.Join(dir, strings.ReplaceAll(file, "/", "-"))
		copies[filepath.Join(root, file)] = patched
		err = errors.Join(err, replaceFile(patched, []byte(text)))
	}
	list := filepath.Join(dir, "overlay.json")
	text, encoding := json.Marshal(map[string]any{"Replace": copies})
	return "-overlay=" + list, errors.Join(err, encoding, replaceFile(list, text))
}

// replaceFile is atomic, because another process may be compiling the same file.
func replaceFile(path string, text []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "new-")
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Close())
	if err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
