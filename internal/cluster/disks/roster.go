package disks

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// From format level 7, every disk lists the cluster's nodes in the file "roster". A restored catalog waits for
// those that it does not know, because they alone may hold a medium's newest writes.
//
//	4  magic "ATRO"
//	1  version, 1
//	   for each node that is not removed, in ascending order:
//	4    its number
//	2    the length of its host's name
//	n    that name
//	4  CRC32C of all before
//
// Numbers are little-endian. A rename replaces the file.
const (
	rosterFile    = "roster"
	rosterDraft   = "roster.new"
	rosterHeader  = "ATRO\x01"
	maxRosterSize = 16 << 20
)

// awaitRetry is the pause after a conflict with another server that enters or registers a node.
const awaitRetry = 10 * time.Millisecond

// roster maps nodes to their hosts.
type roster map[atoll.NodeID]string

func (r roster) encode() []byte {
	p := []byte(rosterHeader)
	for _, id := range slices.Sorted(maps.Keys(r)) {
		p = binary.LittleEndian.AppendUint32(p, uint32(id))
		p = append(binary.LittleEndian.AppendUint16(p, uint16(len(r[id]))), r[id]...)
	}
	return binary.LittleEndian.AppendUint32(p, segment.CRC(p))
}

func decodeRoster(p []byte) (roster, error) {
	end := len(p) - 4
	if end < len(rosterHeader) || segment.CRC(p[:end]) != binary.LittleEndian.Uint32(p[end:]) {
		return nil, fmt.Errorf("the roster does not match its checksum: %w", atoll.ErrCorrupt)
	}
	if string(p[:len(rosterHeader)]) != rosterHeader {
		return nil, fmt.Errorf("the roster begins with %q: %w", p[:len(rosterHeader)], atoll.ErrVersion)
	}
	r := roster{}
	for p = p[len(rosterHeader):end]; len(p) >= 6; {
		id, next := atoll.NodeID(binary.LittleEndian.Uint32(p)), 6+int(binary.LittleEndian.Uint16(p[4:]))
		if id == 0 || next > len(p) {
			break
		}
		r[id], p = string(p[6:next]), p[next:]
	}
	if len(p) > 0 {
		return nil, fmt.Errorf("the roster has a malformed entry: %w", atoll.ErrCorrupt)
	}
	return r, nil
}

func readRoster(fs host.FS) (roster, error) {
	f, err := fs.Open(rosterFile)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	p := make([]byte, min(size, maxRosterSize))
	if _, err := f.ReadAt(p, 0); err != nil {
		return nil, err
	}
	return decodeRoster(p)
}

// write durably replaces a disk's roster.
func (r roster) write(fs host.FS) error {
	if err := fs.Remove(rosterDraft); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	f, err := fs.Create(rosterDraft)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(r.encode(), 0)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := fs.Rename(rosterDraft, rosterFile); err != nil {
		return err
	}
	return fs.SyncDir(".")
}

// updateRosters begins to write the rosters that are out of date. The next call retries those that fail.
func (d *Set) updateRosters() {
	st := d.cat.State()
	if st.Restored != nil {
		return
	}
	now := roster{}
	for id, n := range st.Nodes {
		if n.State != catalog.NodeRemoved {
			now[id] = n.Host
		}
	}
	for _, k := range d.List() {
		written := k.roster.Load()
		if k.Node == nil || written != nil && maps.Equal(*written, now) {
			continue
		}
		k.watchdog.probeWith(func() {
			if now.write(k.fs) == nil {
				k.roster.Store(&now)
			}
		})
	}
}

// awaitRoster enters the nodes on a disk's roster into a restored catalog. It must precede the disk's
// registration, which may be the last that the reconciliation waits for.
func (d *Set) awaitRoster(ctx context.Context, k *Disk) error {
	if d.cat.State().Restored == nil {
		return nil
	}
	r, err := readRoster(k.fs)
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		d.log.Warn("list of nodes not read; relying on the other disks", "path", k.Path, "err", err)
	}
	for _, id := range slices.Sorted(maps.Keys(r)) {
		if err := d.awaitNode(ctx, id, r[id]); err != nil {
			return fmt.Errorf("enter node %v, which is newer than the restored metadata: %w", id, err)
		}
	}
	return nil
}

func (d *Set) awaitNode(ctx context.Context, id atoll.NodeID, hostName string) error {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for st := d.cat.State(); st.Restored != nil && st.Nodes[id].ID == 0; st = d.cat.State() {
		if err := d.cat.AwaitNode(ctx, id, hostName); err != nil {
			return err
		}
		if retry.Sleep(ctx, awaitRetry) != nil {
			return atoll.ErrTimeout
		}
	}
	return nil
}
