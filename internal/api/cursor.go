package api

import (
	"path"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// callWithVisibleCursor runs call, which answers the request and filters the response for a user.
// The cursor of a list is a name, so it must be one that the user may see.
func callWithVisibleCursor(request any, call func() (response any, err error)) error {
	switch q := request.(type) {
	case *atollv1.ListVolumesRequest:
		return nextVisiblePage(&q.After, &q.Limit, call, (*atollv1.Volume).GetName,
			func(r *atollv1.ListVolumesResponse) (*[]*atollv1.Volume, *string) { return &r.Volumes, &r.Next })
	case *atollv1.ListDirectoryRequest:
		return nextVisiblePage(&q.After, &q.Limit, call, entryCursor,
			func(r *atollv1.ListDirectoryResponse) (*[]*atollv1.Entry, *string) { return &r.Entries, &r.Next })
	}
	_, err := call()
	return err
}

// nextVisiblePage skips empty pages, by changing the request's after and limit. It then sets
// the response's cursor to its last item.
func nextVisiblePage[R, T any](after *string, limit *int32, call func() (any, error), cursor func(T) string, fields func(R) (*[]T, *string)) error {
	wanted := int(*limit)
	for {
		response, err := call()
		if err != nil {
			return err
		}
		items, next := fields(response.(R))
		more := *next != ""
		if more && len(*items) == 0 {
			*after, *limit = *next, 0 // The largest pages skip fastest.
			continue
		}
		if wanted > 0 && len(*items) > wanted {
			*items, more = (*items)[:wanted], true
		}
		if more {
			*next = cursor((*items)[len(*items)-1])
		}
		return nil
	}
}

// entryCursor returns the cursor with which the catalog lists the entries after e.
func entryCursor(e *atollv1.Entry) string {
	if e.Kind == "dir" {
		return path.Base(e.Path) + "/"
	}
	return path.Base(e.Path)
}
