package catalog

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const classesPrefix = statePrefix + "classes/"

// maxClassName keeps tables of classes within a terminal's width.
const maxClassName = 16

// CheckClass returns ErrInvalid unless name can be that of a disk class.
func CheckClass(name string) error {
	const letters = "abcdefghijklmnopqrstuvwxyz0123456789"
	switch {
	case name == "" || len(name) > maxClassName || strings.Trim(name, letters+"-_") != "" || !strings.Contains(letters, name[:1]):
		return fmt.Errorf("disk class %.40q: want 1 to %d lower-case letters, digits, - and _, as in ssd: %w", name, maxClassName, atoll.ErrInvalid)
	case atoll.NoClass(name):
		return fmt.Errorf("disk class %q: the name is reserved: %w", name, atoll.ErrInvalid)
	}
	return nil
}

// Classes says on which classes of disks a medium's data is kept, and whether its sealed data is compressed.
type Classes struct {
	Class     string        `json:"class,omitempty"`     // Class takes new writes and the page map. Empty means any node.
	ColdClass string        `json:"coldClass,omitempty"` // ColdClass takes sealed data. Empty means that it stays.
	ColdAfter time.Duration `json:"coldAfter,omitempty"` // Sealed data goes to ColdClass, and is compressed, at this age.
	Compress  bool          `json:"compress,omitempty"`
}

// Check returns ErrInvalid for a bad name, age or combination.
func (c Classes) Check() error {
	for _, name := range []string{c.Class, c.ColdClass} {
		if err := CheckClass(name); name != "" && err != nil {
			return err
		}
	}
	switch {
	case c.ColdAfter < 0:
		return fmt.Errorf("age %v for the cold class: want 0 or more: %w", c.ColdAfter, atoll.ErrInvalid)
	case c.ColdAfter > 0 && !c.Cools():
		return fmt.Errorf("an age for cold data needs a cold class or compression: %w", atoll.ErrInvalid)
	case c.ColdClass != "" && c.ColdClass == c.Class:
		return fmt.Errorf("the class and the cold class are both %s: want different ones: %w", c.Class, atoll.ErrInvalid)
	}
	return nil
}

// HasClasses reports whether the medium asks for any class, or for compression.
func (c Classes) HasClasses() bool { return c != Classes{} }

// Cools reports whether sealed data is treated differently from the age ColdAfter on.
func (c Classes) Cools() bool { return c.ColdClass != "" || c.Compress }

// ShardClass returns the class that takes coded segments, or "" for any.
func (c Classes) ShardClass() string { return cmp.Or(c.ColdClass, c.Class) }

// SealedCode returns the code in which sealed data is kept, or zero if it stays in the log's replicas.
// N replicas that are compressed or on a cold class are the code 1+(N-1), whose shards each hold all the data.
func (p Policy) SealedCode() Code {
	if !p.IsCoded() && p.Cools() && p.Replicas > 1 {
		return Code{1, p.Replicas - 1}
	}
	return p.Code()
}

// NeedsShards reports whether all sealed data is to be coded, whether or not it compresses.
func (p Policy) NeedsShards() bool {
	p.Compress = false
	return p.SealedCode().Data > 0
}

// CheckClasses is Classes.Check, and also refuses classes that do not suit the redundancy.
func (p Policy) CheckClasses() error {
	if p.ColdClass != "" && p.SealedCode() == (Code{}) {
		return fmt.Errorf("a cold class needs at least 2 replicas, or ec=K+M: %w", atoll.ErrInvalid)
	}
	if p.Compress && p.SealedCode() == (Code{}) {
		return fmt.Errorf("compression needs at least 2 replicas, or ec=K+M: %w", atoll.ErrInvalid)
	}
	return p.Classes.Check()
}

// ClassNeed says that some medium wants copysets of so many nodes of one class.
type ClassNeed struct {
	Class  string
	Nodes  int
	Sealed bool // The copysets are for coded segments, not for new writes.
}

// ClassNeeds lists what a policy asks of classes.
func (p Policy) ClassNeeds() (needs []ClassNeed) {
	if p.Class != "" {
		needs = append(needs, ClassNeed{p.Class, p.Replicas, false})
	}
	if code := p.SealedCode(); code.Data > 0 && p.ShardClass() != "" {
		needs = append(needs, ClassNeed{p.ShardClass(), code.Data + code.Parity, true})
	}
	return needs
}

func classNeedKey(n ClassNeed) string {
	use := "writes"
	if n.Sealed {
		use = "sealed"
	}
	return fmt.Sprintf("%s%s/%s/%d", classesPrefix, n.Class, use, n.Nodes)
}

func parseClassNeed(key string) (ClassNeed, error) {
	if parts := strings.Split(strings.TrimPrefix(key, classesPrefix), "/"); len(parts) == 3 {
		nodes, _ := strconv.Atoi(parts[2]) // The comparison below finds a bad number.
		if n := (ClassNeed{parts[0], nodes, parts[1] == "sealed"}); nodes > 0 && nodes <= atoll.MaxShards && classNeedKey(n) == key {
			return n, nil
		}
	}
	return ClassNeed{}, fmt.Errorf("parse key %q: %w", key, atoll.ErrCorrupt)
}

// SetClassNeeded records whether any medium has a need. Creating or changing a medium sets the mark, and
// only this method clears it.
func (c *CopysetRecords) SetClassNeeded(ctx context.Context, n ClassNeed, needed bool) error {
	return c.setWanted(ctx, classNeedKey(n), needed)
}

// ClassNeeds returns what media ask of classes, ordered by class, with new writes and larger copysets first.
func (st *State) ClassNeeds() []ClassNeed {
	return slices.SortedFunc(maps.Keys(st.Classes), func(a, b ClassNeed) int {
		if a.Class == b.Class && a.Sealed != b.Sealed {
			if a.Sealed {
				return 1
			}
			return -1
		}
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(b.Nodes, a.Nodes))
	})
}

// ClassInUse reports whether some medium asks for a class. Other classes have no effect on placement.
func (st *State) ClassInUse(class string) bool {
	for n := range st.Classes {
		if n.Class == class {
			return true
		}
	}
	return false
}

// Class returns the node's disk class, or "" if it has none.
func (n Node) Class() string { return cmp.Or(n.Label, n.Detected) }

// ActiveIn reports whether the node is up, active and of a class ("" for any).
func (n Node) ActiveIn(class string) bool {
	inClass := class == "" || n.Class() == class
	return inClass && n.State == NodeActive && n.Up
}

// PeerClass returns the class within which a node is compared and balanced: its own if that is in use,
// and otherwise "", which all other nodes share.
func (st *State) PeerClass(n Node) string {
	if st.ClassInUse(n.Class()) {
		return n.Class()
	}
	return ""
}

// CountInClass returns how many of the nodes are of a class. Every node is of the class "".
func (st *State) CountInClass(ids []atoll.NodeID, class string) (n int) {
	for _, id := range ids {
		if class == "" || st.Nodes[id].Class() == class {
			n++
		}
	}
	return n
}

// ClassLayout returns a number that changes when a node joins, is removed or changes its class.
func (st *State) ClassLayout() uint32 {
	h := fnv.New32a()
	for _, id := range slices.Sorted(maps.Keys(st.Nodes)) {
		if n := st.Nodes[id]; n.State != NodeRemoved {
			fmt.Fprintln(h, id, n.Class())
		}
	}
	return h.Sum32()
}

// SetNodeLabel sets the class of a node; "" returns it to the detected one. ErrNotExist; ErrInvalid for a
// bad name or a removed node.
func (c *NodeRecords) SetNodeLabel(ctx context.Context, id atoll.NodeID, label string) error {
	if err := CheckClass(label); label != "" && err != nil {
		return err
	}
	return c.changeNodeClass(ctx, id, func(n *Node) { n.Label = label })
}

func (c *NodeRecords) changeNodeClass(ctx context.Context, id atoll.NodeID, change func(*Node)) error {
	_, err := c.changeRecord(ctx, nodeKey(id), nil, func(n *Node, found bool) (bool, error) {
		if !found {
			return false, atoll.ErrNotExist
		}
		if n.State == NodeRemoved {
			return false, fmt.Errorf("it was removed: %w", atoll.ErrInvalid)
		}
		change(n)
		return true, nil
	})
	return wrapf(err, "set the class of node %v", id)
}

// SetCopysetClass stores set.Class. It does nothing if the copyset has changed since it was read.
func (c *CopysetRecords) SetCopysetClass(ctx context.Context, set Copyset) error {
	ctx, done := bound(ctx)
	defer done()
	if _, err := c.putStateAt(ctx, copysetKey(set.ID), set.Rev, set); err != nil && err != errRaced {
		return fmt.Errorf("set the class of copyset %v: %w", set.ID, err)
	}
	return nil
}

// ClassSpace is the capacity of the nodes of one class. The bytes are those of the nodes that are up.
type ClassSpace struct {
	Class       string // Class is empty for the nodes without one.
	Up, Nodes   int
	Total, Free int64
	Usable      int64 // Usable is how much more data fits on the active nodes, after replication.
}

// ClassSpaces returns the capacity of each class that has a node or is in use, ordered by name.
func (st *State) ClassSpaces(replicas int) (out []ClassSpace) {
	byClass := map[string][]Node{}
	for need := range st.Classes {
		byClass[need.Class] = nil
	}
	for _, n := range st.Nodes {
		if n.State != NodeRemoved {
			byClass[n.Class()] = append(byClass[n.Class()], n)
		}
	}
	for _, class := range slices.Sorted(maps.Keys(byClass)) {
		s := ClassSpace{Class: class, Nodes: len(byClass[class])}
		for _, n := range byClass[class] {
			if !n.Up || n.Report.Silent {
				continue
			}
			s.Up, s.Total, s.Free = s.Up+1, s.Total+n.Report.Total, s.Free+n.Report.Free
		}
		s.Usable = domainsOf(byClass[class], 0).holds(replicas)
		out = append(out, s)
	}
	return out
}

// Holds returns how many bytes fit on nodes of the given sizes when each byte is on that many different
// ones. It sorts sizes.
func Holds(sizes []int64, copies int) int64 {
	if len(sizes) < copies || copies < 1 {
		return 0
	}
	slices.SortFunc(sizes, func(a, b int64) int { return cmp.Compare(b, a) })
	var sum int64
	for _, n := range sizes {
		sum += n
	}
	for i := 0; copies > 1 && sizes[i] > sum/int64(copies); i++ { // This node takes one copy of everything.
		sum, copies = sum-sizes[i], copies-1
	}
	return sum / int64(copies)
}
