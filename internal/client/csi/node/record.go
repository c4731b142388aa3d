//go:build linux

package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// These files are in a staged volume's directory. A plugin reads those of earlier releases' helpers.
const (
	recordFile = "stage.json"
	lockFile   = "helper.lock" // The helper holds a POSIX lock on this file while it runs.
	outputFile = "helper.out"  // The helper writes one line of JSON here when it is ready.
	logFile    = "helper.log"
	runtimeDir = "run" // This is the helper's ATOLL_RUNTIME_DIR.
)

// recordFormat is raised when an earlier release would misread a record.
const recordFormat = 1

// volume is the record of a volume or file system that is staged on this node.
type volume struct {
	dir string

	Format  int    `json:"format"`
	ID      string `json:"id"`
	Name    string `json:"name"`
	Kind    string `json:"kind"`
	Staging string `json:"staging"`
	Access  access `json:"access"`

	// Ready says that staging has finished, so pods may use the volume.
	Ready      bool   `json:"ready,omitempty"`
	Device     string `json:"device,omitempty"`
	DeviceID   uint64 `json:"deviceID,omitempty"` // DeviceID holds the major and minor numbers.
	Attachment string `json:"attachment,omitempty"`
	// Targets are the paths at which the volume may be published. They are recorded before they are mounted.
	Targets map[string]access `json:"targets,omitempty"`
}

// access is how a volume is staged or published.
type access struct {
	Block    bool     `json:"block,omitempty"`
	FSType   string   `json:"fsType,omitempty"` // FSType is the requested type.
	Flags    []string `json:"flags,omitempty"`
	ReadOnly bool     `json:"readOnly,omitempty"`
}

func (a access) equal(b access) bool {
	return a.Block == b.Block && a.FSType == b.FSType && a.ReadOnly == b.ReadOnly && slices.Equal(a.Flags, b.Flags)
}

func (v *volume) shared() bool { return v.Kind == driver.KindFileSystem }

func (v *volume) file(name string) string { return filepath.Join(v.dir, name) }

func (s *Service) volumeDir(id string) string { return filepath.Join(s.o.StateDir, "volumes", id) }

// load returns a volume's record, nil if it has none.
func (s *Service) load(id string) (*volume, error) {
	if !driver.IsVolumeID(id) {
		return nil, nil
	}
	v := &volume{dir: s.volumeDir(id)}
	text, err := os.ReadFile(v.file(recordFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	switch err := json.Unmarshal(text, v); {
	case err == nil && v.Format == recordFormat:
		return v, nil
	case !v.helperAlive(): // Without a helper, the record is obsolete.
		return nil, nil
	}
	return nil, fmt.Errorf("%s is damaged, or of a later release: %w", v.file(recordFile), atoll.ErrVersion)
}

// save replaces the record. After a power cut an earlier one may be back, which is enough to stage again.
func (v *volume) save() error {
	v.Format = recordFormat
	text, err := json.Marshal(v)
	if err == nil {
		err = host.WriteFile(v.file(recordFile), text)
	}
	if err != nil {
		return fmt.Errorf("record volume %s: %w", v.ID, err)
	}
	return nil
}
