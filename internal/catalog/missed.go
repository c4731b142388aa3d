package catalog

import (
	"cmp"
	"context"
	"fmt"
)

// ErrMissed is the ErrDiverged of a disk that a reconciliation did not know of.
var ErrMissed = fmt.Errorf("the metadata was reconciled without this node: %w", ErrDiverged)

// EnterLateNode precedes the registration of a node that the catalog has forgotten, and that holds data of known media.
// A reconciliation that is under way then waits for the node. If it has ended, the node is recorded as down and Missed,
// so that the next one knows of it, and EnterLateNode returns ErrMissed. Only an operator's restore lifts that.
func (c *NodeRecords) EnterLateNode(ctx context.Context, n Node) error {
	ctx, done := bound(ctx)
	defer done()
	n.State, n.Created = NodeActive, now()
	missed, err := retryRacesFor(func() (bool, error) { return c.tryEnterLateNode(ctx, n) })
	if missed {
		return ErrMissed
	}
	return wrapf(err, "enter node %v", n.ID)
}

// tryEnterLateNode returns errRaced if the catalog has changed meanwhile.
func (c *NodeRecords) tryEnterLateNode(ctx context.Context, n Node) (missed bool, err error) {
	got, err := c.read(ctx, nodeKey(n.ID), keyRestored, keyLastNode)
	var restored *Restored
	var last uint32
	if err == nil {
		err = cmp.Or(decodeOptional(got[1], &restored), decodeOptional(got[2], &last))
	}
	if err != nil {
		return false, err
	}
	n.Missed = restored == nil
	if got[0].Mod != 0 {
		if n, err = decodeNode(got[0]); err != nil || !n.Missed || restored == nil || restored.Reverted {
			return n.Missed, err
		}
		n.Missed = false
	}
	w := c.mark()
	_, err = c.applyToState(ctx, w, Txn{
		If:   []Cmp{{Key: nodeKey(n.ID), Rev: got[0].Mod}, {Key: keyRestored, Rev: got[1].Mod}, {Key: keyLastNode, Rev: got[2].Mod}},
		Then: []Op{{Key: nodeKey(n.ID), Value: encode(w, n)}, {Key: keyLastNode, Value: encode(w, max(last, uint32(n.ID)))}},
		Read: []string{nodeKey(n.ID)},
	})
	return n.Missed, err
}
