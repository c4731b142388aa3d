package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// prepareLink runs before each device is made. It removes the links of killed helpers, whose device the new one may
// become. Unless path is empty, it then frees that path for a link, and returns it as an absolute one.
func prepareLink(path string) (_ string, err error) {
	if path != "" {
		if path, err = filepath.Abs(path); err != nil {
			return "", fmt.Errorf("--link: %w", err)
		}
	}
	live, dead := recordedLinks()
	for _, at := range dead {
		_ = removeLink(at) // Another volume's link must not keep this one from being attached.
	}
	if path == "" {
		return "", nil
	}
	if volume, taken := live[path]; taken {
		return "", fmt.Errorf("--link %s names the device of volume %s: %w", path, volume, atoll.ErrBusy)
	}
	if dir, err := os.Stat(filepath.Dir(path)); err != nil || !dir.IsDir() {
		return "", fmt.Errorf("--link %s: there is no directory %s: %w", path, filepath.Dir(path), atoll.ErrInvalid)
	}
	if old, err := os.Lstat(path); err == nil && old.Mode().Type() != os.ModeSymlink {
		return "", fmt.Errorf("--link %s exists, and is no symbolic link: %w", path, atoll.ErrInvalid)
	}
	return path, RemoveIfThere(path)
}

// recordedLinks returns the volume of each running helper's link, and the attachments whose helpers have died.
func recordedLinks() (live map[string]string, dead []Attachment) {
	live = map[string]string{}
	files, _ := filepath.Glob(filepath.Join(AttachDir(), "*.json")) // Only a malformed pattern fails.
	for _, file := range files {
		var at Attachment
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &at) != nil || at.Link == "" {
			continue
		}
		if Alive(at.PID) {
			live[at.Link] = at.Volume
		} else {
			dead = append(dead, at)
		}
	}
	return live, dead
}

// removeLink removes an attachment's link, unless something else has taken its place.
func removeLink(at Attachment) error {
	if target, _ := os.Readlink(at.Link); target == "" || target != at.Device {
		return nil
	}
	if live, _ := recordedLinks(); live[at.Link] != "" && live[at.Link] != at.Volume {
		return nil
	}
	return RemoveIfThere(at.Link)
}
