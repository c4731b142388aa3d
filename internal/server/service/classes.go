package service

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// className returns the class that a request names, or "" for a word that clears one.
func className(word string) string {
	if atoll.NoClass(word) {
		return ""
	}
	return word
}

// changeClasses returns c with the fields that a request has. Clearing the cold class also clears its age,
// unless compression uses that.
func changeClasses(c catalog.Classes, class, cold *string, after *durationpb.Duration) catalog.Classes {
	if class != nil {
		c.Class = className(*class)
	}
	if cold != nil {
		c.ColdClass = className(*cold)
		if !c.Cools() {
			c.ColdAfter = 0
		}
	}
	if after != nil {
		c.ColdAfter = after.AsDuration()
	}
	return c
}

// checkClasses refuses a policy whose classes the cluster cannot supply. What the policy old already asks
// for passes, so that a medium can be changed while one of its classes is missing.
func checkClasses(cat *catalog.Catalog, p, old catalog.Policy) error {
	if !p.HasClasses() {
		return nil
	}
	if err := p.CheckClasses(); err != nil {
		return err
	}
	for _, need := range p.ClassNeeds() {
		if err := controller.MayUseClass(cat.State(), need); err != nil && !slices.Contains(old.ClassNeeds(), need) {
			return api.WithHint(err, fmt.Sprintf(`"atoll node ls" lists the nodes, and "atoll node set ID --class %s" labels one`, need.Class))
		}
	}
	return nil
}

// withClasses returns a redundancy together with classes.
func withClasses(p catalog.Policy, c catalog.Classes) catalog.Policy {
	p.Classes = c
	return p
}

// checkLabel refuses a class that a node cannot be given now.
func checkLabel(label string) error {
	if label == "" {
		return nil
	}
	return catalog.CheckClass(label)
}

// setNodeClass is SetNode for a request with a class.
func (svc *clusterService) setNodeClass(ctx context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	if r.State != "" || r.Heir != 0 || r.Remove {
		return nil, fmt.Errorf("set the class and the state of node %d: want one at a time: %w", r.Id, atoll.ErrInvalid)
	}
	id, label := atoll.NodeID(r.Id), className(*r.DiskClass)
	if err := checkLabel(label); err != nil {
		return nil, err
	}
	if err := svc.cat.SetNodeLabel(ctx, id, label); err != nil {
		return nil, err
	}
	svc.log.Info("node class set", "node", id, "class", label)
	return svc.node(ctx, id)
}

// inheritLabel gives the disk that replaces a node that node's label, unless it has one.
func (svc *clusterService) inheritLabel(ctx context.Context, old, replacement catalog.Node) error {
	if old.Label == "" || replacement.ID == 0 || replacement.Label != "" {
		return nil
	}
	return svc.cat.SetNodeLabel(ctx, replacement.ID, old.Label)
}

// classSpaces returns the capacity by class. It is empty while all nodes are alike and no class is asked for.
func classSpaces(st *catalog.State, replicas int) (out []*atollv1.ClassSpace) {
	spaces := st.ClassSpaces(replicas)
	if len(spaces) < 2 && len(st.Classes) == 0 {
		return nil
	}
	for _, s := range spaces {
		out = append(out, &atollv1.ClassSpace{
			Name: s.Class, NodesUp: int32(s.Up), NodesTotal: int32(s.Nodes), RawTotalBytes: s.Total, RawFreeBytes: s.Free, UsableFreeBytes: s.Usable,
		})
	}
	return out
}

func addClasses(v *atollv1.Volume, c catalog.Classes) {
	v.DiskClass, v.ColdClass, v.Compress = c.Class, c.ColdClass, c.Compress
	if c.ColdAfter > 0 {
		v.ColdAfter = durationpb.New(c.ColdAfter)
	}
}

// addClassSummary fills in the figures that apply to a medium's classes.
func addClassSummary(v *atollv1.Volume, s catalog.ClassSummary) {
	if v.ColdClass != "" {
		v.ColdBytes = proto.Int64(s.Cold)
	}
	if v.ColdClass != "" || v.DiskClass != "" {
		v.MisplacedBytes = proto.Int64(s.Misplaced)
	}
}

// describeRedundancyChange returns the text of the event for a call of SetSettings.
func describeRedundancyChange(q *atollv1.SetSettingsRequest, v *atollv1.Volume) string {
	minimum := ""
	if q.MinReplicas != nil {
		minimum = fmt.Sprintf(", min-replicas %d", *q.MinReplicas)
	}
	if q.Exclusive != nil {
		minimum += fmt.Sprintf(", exclusive %t", *q.Exclusive)
	}
	if q.Compress != nil {
		minimum += fmt.Sprintf(", compress %t", *q.Compress)
	}
	if q.Cache != nil {
		minimum += ", cache " + v.GetCache()
	}
	if !changesClasses(q) {
		return "set redundancy of {kind} to " + v.GetRedundancy() + minimum
	}
	text := "set {kind} to " + v.GetRedundancy() + " on any class"
	if v.GetDiskClass() != "" {
		text = "set {kind} to " + v.GetRedundancy() + " on class " + v.GetDiskClass()
	}
	if v.GetColdClass() != "" {
		text += ", cold class " + v.GetColdClass()
	}
	return text + minimum
}

func changesClasses(r *atollv1.SetSettingsRequest) bool {
	return r.DiskClass != nil || r.ColdClass != nil || r.ColdAfter != nil
}
