package csi

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// classParameters are the parameters for disk classes and compression. A nil field means that the parameter is absent.
type classParameters struct {
	class, coldClass *string
	coldAfter        *durationpb.Duration
	compress         *bool
}

func classKeys() []string { return []string{"class", "cold-class", "cold-after", "compress"} }

// set sets the parameter that one of classKeys names.
func (p *classParameters) set(key, value string) error {
	if key == "compress" {
		p.compress = new(value == "true")
		return oneOf(key, value, "true", "false")
	}
	if key == "cold-after" {
		age, err := atoll.ParseDuration(value)
		if err != nil {
			return driver.Invalid("parameter %s: %v", key, err)
		}
		p.coldAfter = durationpb.New(age)
		return nil
	}
	if err := catalog.CheckClass(value); err != nil && !atoll.NoClass(value) {
		return driver.Invalid("parameter %s: %v", key, err)
	}
	if key == "class" {
		p.class = &value
	} else {
		p.coldClass = &value
	}
	return nil
}

// named returns the class that a parameter names, or "" if it is absent or clears the class.
func named(class *string) string {
	if class == nil || atoll.NoClass(*class) {
		return ""
	}
	return *class
}

// spaceOf returns the capacity that a claim's data ends up on: that of its cold class, its class or the cluster.
// usable is at the default number of replicas.
func (p classParameters) spaceOf(cluster *atollv1.GetStatusResponse) (usable int64, nodes int32) {
	class := cmp.Or(named(p.coldClass), named(p.class))
	if class == "" || len(cluster.Classes) == 0 { // A cluster whose nodes are all alike lists no class.
		return cluster.UsableFreeBytes, cluster.NodesTotal
	}
	if i := slices.IndexFunc(cluster.Classes, func(c *atollv1.ClassSpace) bool { return c.Name == class }); i >= 0 {
		c := cluster.Classes[i]
		if c.NodesTotal < cluster.DefaultReplicas && c.NodesTotal > 0 { // The class serves only media with fewer replicas.
			reserved := atoll.ReservesFor(c.RawTotalBytes/int64(c.NodesTotal)).Users * int64(c.NodesTotal)
			return max(c.RawFreeBytes-reserved, 0) / int64(cluster.DefaultReplicas), c.NodesTotal
		}
		return c.UsableFreeBytes, c.NodesTotal
	}
	return 0, 0
}
