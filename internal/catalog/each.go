package catalog

import (
	"context"
)

// EachMedium calls fn for every live medium of a kind, or of all if it is empty.
func (c *MediaRecords) EachMedium(ctx context.Context, kind MediumKind, fn func(Medium)) error {
	for after := ""; ; {
		recs, err := c.Media(ctx, after, 1000)
		if err != nil {
			return err
		}
		for _, r := range recs {
			if (kind == "" || r.Kind == kind) && r.State == MediumLive {
				fn(r)
			}
		}
		if len(recs) < 1000 {
			return nil
		}
		after = recs[len(recs)-1].Name
	}
}
