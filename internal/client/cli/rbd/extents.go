package rbd

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
)

// extent is one row of "rbd diff".
type extent struct {
	offset, length int64
	exists         bool
}

// changedExtents lists what differs within the first size bytes.
func changedExtents(ctx context.Context, c *api.Client, req *atollv1.DiffRequest, size int64) (list []extent, err error) {
	err = cli.Diff(ctx, c, req, func(e *atollv1.Extent) bool {
		if e.Offset < size {
			list = append(list, extent{e.Offset, min(e.Length, size-e.Offset), !e.Zero})
		}
		return true
	})
	return list, err
}

// toObjects widens extents, which are in order, to one for each object that they touch. An
// object exists if any of its extents does.
func toObjects(list []extent, object, size int64) (out []extent) {
	for _, e := range list {
		for at := e.offset / object * object; at < e.offset+e.length; at += object {
			if n := len(out); n == 0 || out[n-1].offset != at {
				out = append(out, extent{at, min(object, size-at), false})
			}
			last := &out[len(out)-1]
			last.exists = last.exists || e.exists
		}
	}
	return out
}

// wholeObjects widens the changes to whole objects, for --whole-object. A backup tool treats a missing object as
// zeros, so a partly discarded object must be reported as existing.
func wholeObjects(ctx context.Context, c *api.Client, state string, changes []extent, object, size int64) ([]extent, error) {
	list := toObjects(changes, object, size)
	for i := 0; i < len(list); {
		if list[i].exists {
			i++
			continue
		}
		first := i // A run of adjacent objects that had only discards starts here.
		for i++; i < len(list) && !list[i].exists && list[i].offset == list[i-1].offset+object; {
			i++
		}
		from, to := list[first].offset, list[i-1].offset+list[i-1].length
		data, err := changedExtents(ctx, c, &atollv1.DiffRequest{Name: state, Offset: from, Length: cli.RoundUp(to - from)}, to)
		if err != nil {
			return nil, err
		}
		for _, o := range toObjects(data, object, to) {
			if o.offset >= from {
				list[first+int((o.offset-from)/object)].exists = o.exists
			}
		}
	}
	return list, nil
}
