package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// garbagePrefix has a Usage for each closed medium that holds dead bytes worth reclaiming.
// It is a hint: nothing but speed depends on it.
const garbagePrefix = root + "media/garbage/"

// maxGarbage limits the number of media that Garbage lists.
const maxGarbage = 4096

// ProcessSpace is the space that a process's open media occupy without holding live data, in bytes across all
// replicas.
type ProcessSpace struct {
	Open        int64 `json:"open,omitempty"`        // Open is the space set aside for open segments.
	Reclaimable int64 `json:"reclaimable,omitempty"` // Reclaimable is dead space; the leader adds that of closed media.
	// While space is short, Coming is the space that a writer can wait for, and Pending says whether running work may
	// free more.
	Coming  int64 `json:"coming,omitempty"`
	Pending bool  `json:"pending,omitempty"`
}

// SetSpace records a process's ProcessSpace. It returns ErrFenced if the session has ended.
func (s *Session) SetSpace(ctx context.Context, space ProcessSpace) error {
	return s.record(ctx, func(p *Process) { p.Space = space })
}

// SetGarbage records the reclaimable bytes, across all replicas, of a medium that is being closed.
func (c *Catalog) SetGarbage(ctx context.Context, id atoll.MediumID, bytes int64) error {
	ctx, done := bound(ctx)
	defer done()
	w, key := c.mark(), garbagePrefix+id.String()
	if _, _, err := c.commit(ctx, w, Txn{Then: []Op{{Key: key, Value: encode(w, Usage{Bytes: bytes})}}, Read: []string{key}}); err != nil {
		return fmt.Errorf("record the garbage of medium %v: %w", id, err)
	}
	return nil
}

// ClearGarbage removes what SetGarbage recorded. It writes only if there is something.
func (c *Catalog) ClearGarbage(ctx context.Context, id atoll.MediumID) error {
	if _, err := c.deleteIfPresent(ctx, garbagePrefix+id.String()); err != nil {
		return fmt.Errorf("clear the garbage record of medium %v: %w", id, err)
	}
	return nil
}

// Garbage returns what SetGarbage recorded, for at most 4096 media.
func (c *Catalog) Garbage(ctx context.Context) (map[atoll.MediumID]int64, error) {
	out, err := c.bytesByMedium(ctx, garbagePrefix, maxGarbage)
	if err != nil {
		return nil, fmt.Errorf("list closed media with garbage: %w", err)
	}
	return out, nil
}

// SpaceUse divides the raw bytes of the nodes that are up. The four parts add up to Total.
type SpaceUse struct {
	Total       int64
	Used        int64 // Used is the data of media and their versions, with headers and maps.
	Reserved    int64 // Reserved is what is left of the nodes' reserves, and the unwritten part of open segments.
	Reclaimable int64 // Reclaimable is deleted or overwritten data, which is freed on demand.
	Free        int64 // Free is available to users now.
	Other       int64 // Other is the part of Used that other files on the nodes' disks take.
}

// SpaceUse returns what the nodes and processes last reported.
func (st *State) SpaceUse() (u SpaceUse) {
	for _, n := range st.Nodes {
		if r := n.Report; n.Up && n.State != NodeRemoved {
			kept := min(atoll.ReservesFor(r.Total).Users, r.Free)
			u.Total, u.Used = u.Total+r.Total, u.Used+r.Total-r.Free
			u.Reserved, u.Free = u.Reserved+kept, u.Free+r.Free-kept
			u.Other += r.Other
		}
	}
	for _, p := range st.Processes { // The processes report at different times.
		open := min(p.Space.Open, u.Used)
		dead := min(p.Space.Reclaimable, u.Used-open)
		u.Used, u.Reserved, u.Reclaimable = u.Used-open-dead, u.Reserved+open, u.Reclaimable+dead
	}
	u.Other = max(0, min(u.Other, u.Used))
	return u
}
