package cli

import (
	"math/bits"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
)

// features are rbd's names of an image's features, by bit.
var features = []string{"layering", "striping", "exclusive-lock", "object-map", "fast-diff", "deep-flatten", "journaling", "data-pool"}

// FeatureStriping is set when an image's stripes are not its objects.
const FeatureStriping = 1 << 1

// LayoutFlags are rbd's flags of how an image lies in objects. It is kept for
// exports and has no meaning for how volumes are stored.
type LayoutFlags struct {
	ObjectSize, StripeUnit string
	Order                  uint64
	StripeCount            uint64
	Features               []string
}

func (l *LayoutFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&l.ObjectSize, "object-size", "", "rbd object size, 4K to 32M; only recorded for exports")
	f.Uint64Var(&l.Order, "order", 0, "log2 of the object size, 12 to 25")
	f.StringVar(&l.StripeUnit, "stripe-unit", "", "rbd stripe unit; only recorded for exports")
	f.Uint64Var(&l.StripeCount, "stripe-count", 0, "rbd stripe count; only recorded for exports")
	f.StringSliceVar(&l.Features, "image-feature", nil, "rbd features; only recorded for exports")
	for _, name := range []string{"object-size", "order", "stripe-unit", "stripe-count", "image-feature"} {
		_ = f.MarkHidden(name) // fails only for a flag that is not there
	}
}

// Override returns what changes a header as the flags say; nil without flags.
func (l *LayoutFlags) Override() (func(*rbdstream.Header), error) {
	if l.ObjectSize == "" && l.Order == 0 && l.StripeUnit == "" && l.StripeCount == 0 && len(l.Features) == 0 {
		return nil, nil
	}
	order, unit := l.Order, int64(0)
	if l.ObjectSize != "" {
		n, err := client.ParseSize(l.ObjectSize)
		if err != nil || n < 4096 || n > 32<<20 {
			return nil, client.Usagef("--object-size %s: want 4K to 32M", l.ObjectSize)
		}
		order = uint64(bits.Len64(uint64(n - 1)))
	}
	if order != 0 && (order < 12 || order > 25) {
		return nil, client.Usagef("--order %d: want 12 to 25", order)
	}
	if l.StripeUnit != "" {
		n, err := client.ParseSize(l.StripeUnit)
		if err != nil || n <= 0 {
			return nil, client.Usagef("--stripe-unit %s: want a size", l.StripeUnit)
		}
		unit = n
	}
	if (unit == 0) != (l.StripeCount == 0) {
		return nil, client.Usagef("--stripe-unit and --stripe-count must be given together")
	}
	mask, err := FeatureMask(l.Features)
	if err != nil {
		return nil, err
	}
	count := l.StripeCount
	check := rbdstream.DefaultHeader()
	apply := func(h *rbdstream.Header) { setLayout(h, order, uint64(unit), count, mask) }
	if apply(&check); unit > 0 && check.ObjectSize()%unit != 0 {
		return nil, client.Usagef("--stripe-unit %s does not divide the object size", l.StripeUnit)
	}
	return apply, nil
}

// setLayout changes what is not zero.
func setLayout(h *rbdstream.Header, order, unit, count, mask uint64) {
	if h.Has&rbdstream.HasFeatures == 0 {
		h.Features = rbdstream.DefaultFeatures
	}
	if mask != 0 {
		h.Features = mask | h.Features&FeatureStriping
	}
	if order != 0 {
		if h.StripeUnit == uint64(h.ObjectSize()) {
			h.StripeUnit = 1 << order
		}
		h.Order = order
		h.Has |= rbdstream.HasOrder
	}
	if unit != 0 {
		h.StripeUnit, h.StripeCount = unit, count
		h.Has |= rbdstream.HasStripeUnit | rbdstream.HasStripeCount
		if h.Features |= FeatureStriping; unit == uint64(h.ObjectSize()) && count == 1 {
			h.Features &^= FeatureStriping
		}
	}
	h.Has |= rbdstream.HasFeatures
}

// FeatureMask turns names of features, also in lists with commas, into bits.
func FeatureMask(names []string) (mask uint64, err error) {
	for _, list := range names {
		for _, name := range strings.Split(list, ",") {
			bit := -1
			for i, f := range features {
				if f == name {
					bit = i
				}
			}
			if bit < 0 {
				return 0, client.Usagef("unknown feature %q", name)
			}
			mask |= 1 << bit
		}
	}
	return mask, nil
}

// FeatureNames is the inverse of featureMask.
func FeatureNames(mask uint64) []string {
	out := []string{}
	for i, f := range features {
		if mask&(1<<i) != 0 {
			out = append(out, f)
		}
	}
	return out
}
