package mimei

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/mimei"
)

// maxWait bounds the calls that wait for something to happen, in seconds. It is shorter
// than callTimeout.
const maxWait = 100

// waiting bounds a context for a call that waits.
func waiting(ctx context.Context, seconds int) (context.Context, context.CancelFunc, error) {
	if seconds < 0 || seconds > maxWait {
		return nil, nil, fail(mimei.ErrArg, "wait %d seconds: want 1 to %d, or 0 for %[2]d; then call again", seconds, maxWait)
	}
	if seconds == 0 {
		seconds = maxWait
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second)
	return ctx, cancel, nil
}

// Blpop is Lpop of the first list that has an element, and waits for one if none has;
// nil if none comes in time. In a transaction it does not wait.
func (c calls) Blpop(ctx context.Context, mmsid string, seconds int, keys ...string) (*mimei.Popped, error) {
	return c.waitPop(ctx, mmsid, seconds, keys, true)
}

// Brpop is Blpop for the right ends.
func (c calls) Brpop(ctx context.Context, mmsid string, seconds int, keys ...string) (*mimei.Popped, error) {
	return c.waitPop(ctx, mmsid, seconds, keys, false)
}

func (c calls) waitPop(ctx context.Context, id string, seconds int, keys []string, left bool) (*mimei.Popped, error) {
	if len(keys) == 0 {
		return nil, fail(mimei.ErrArg, "want one list at least")
	}
	limit, cancel, err := waiting(ctx, seconds)
	if err != nil {
		return nil, err
	}
	defer cancel()
	for {
		h, d, err := c.s.database(ctx, id, true)
		if err != nil {
			return nil, err
		}
		var key string
		var v db.Value
		pop := func(tx *db.Tx) (err error) {
			for _, key = range keys {
				if v, err = tx.Pop([]byte(key), left); v != nil || err != nil {
					return err
				}
			}
			return nil
		}
		if tx := h.open(); tx != nil {
			if err = h.inTx(tx, pop); v == nil {
				return nil, err
			}
			return popped(key, v, err)
		}
		var news *db.Feed
		err = d.Update(ctx, func(tx *db.Tx) error {
			err := pop(tx)
			if v == nil && err == nil {
				news = tx.Listen()
			}
			return err
		})
		if news == nil || err != nil {
			if news != nil {
				news.Close()
			}
			return popped(key, v, err)
		}
		more := h.waitFor(limit, news, keys)
		news.Close()
		if !more {
			return nil, nil
		}
	}
}

func popped(key string, v db.Value, err error) (*mimei.Popped, error) {
	if err != nil {
		return nil, err
	}
	x, err := v.Any()
	return &mimei.Popped{Key: key, Value: x}, err
}

// waitFor waits until one of some keys was changed, and returns false if the context ends
// before. When the database is closed the caller has to look again, too.
func (h *handle) waitFor(ctx context.Context, news *db.Feed, keys []string) bool {
	v, err := h.seat.take(ctx)
	if err != nil {
		return false
	}
	for {
		select {
		case <-ctx.Done():
			return false
		case <-h.seat.gone:
			return false
		case <-v.Ended:
			return true
		case <-news.C:
		}
		list, lost := news.Take()
		if lost || slices.ContainsFunc(list, func(e db.Event) bool { return slices.Contains(keys, e.Key) }) {
			return true
		}
	}
}

// TxStatus reports whether a transaction was committed that Commit was given this id for.
// If it was not it never will be: do it again under another id. So nobody needs to
// guess when an answer was lost. Ids are remembered for a week; that takes room,
// and the right to write.
func (c calls) TxStatus(ctx context.Context, dbsid, id string) (committed bool, err error) {
	if err := txID(id); err != nil {
		return false, err
	}
	h, err := c.s.handle(dbsid)
	if err != nil {
		return false, err
	}
	_, d, err := c.s.database(ctx, dbsid, h.number == 0)
	if err != nil {
		return false, err
	}
	full := h.number == 0 && d.Full()
	ask := func(tx *db.Tx) error {
		if committed = tx.Noted([]byte(id)); committed || !full {
			return nil
		}
		return fail(mimei.ErrQuota, "the database is out of space: delete something, or have its quota raised")
	}
	if h.number != 0 {
		err = d.View(ctx, ask)
	} else {
		err = d.Update(ctx, ask)
	}
	return committed, err
}

func txID(id string) error {
	if id == "" || len(id) > maxPart {
		return fail(mimei.ErrArg, "id of a transaction: want 1 to %d bytes, not %d", maxPart, len(id))
	}
	return nil
}

// DBStat returns how many keys there are of each type, and the number of the last change.
func (c calls) DBStat(ctx context.Context, dbsid string) (*mimei.DBStat, error) {
	out := &mimei.DBStat{}
	err := c.s.read(ctx, dbsid, func(d data) error {
		*out = mimei.DBStat{
			Strings: d.Keys(db.String), Lists: d.Keys(db.List), Hashes: d.Keys(db.Hash), Sets: d.Keys(db.Set), ZSets: d.Keys(db.ZSet), Seq: d.Seq(),
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
