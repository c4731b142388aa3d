package disks

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// DiskHistoryFile, in the data directory, maps each directory that this server has
// served a node from to that node's number: {"/mnt/a": 1, "/mnt/b": 2}. 0 stands
// for a directory that was missing while it may have held a node.
const DiskHistoryFile = "disks.json"

// diskHistory is the content of DiskHistoryFile. It tells a directory whose disk is not
// mounted from a new one. It is not safe for concurrent use.
type diskHistory struct {
	file  string
	Nodes map[string]atoll.NodeID
}

// loadDiskHistory reads the file; without one the history is empty.
func loadDiskHistory(file string) (*diskHistory, error) {
	h := &diskHistory{file: file}
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return h, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the list of disks: %w", err)
	}
	if err := json.Unmarshal(text, &h.Nodes); err != nil {
		return nil, api.WithHint(fmt.Errorf("read %s: %v: %w", file, err, atoll.ErrCorrupt),
			"check that all disks are mounted, then delete the file; the next start writes it again")
	}
	return h, nil
}

// record notes durably that path holds a node.
func (h *diskHistory) record(path string, id atoll.NodeID) error {
	if old, seen := h.Nodes[path]; seen && old == id {
		return nil
	}
	nodes := map[string]atoll.NodeID{}
	maps.Copy(nodes, h.Nodes)
	nodes[path] = id
	text, err := json.MarshalIndent(nodes, "", "  ")
	if err == nil {
		err = host.WriteFile(h.file, append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write the list of disks: %w", err)
	}
	h.Nodes = nodes
	return nil
}
