package catalog

import "context"

// putAt writes a record if its key has revision rev, which is 0 for a missing key. The results are those of commit.
func (c *Catalog) putAt(ctx context.Context, key string, rev int64, record any) (TxnResult, bool, error) {
	w := c.mark()
	return c.commit(ctx, w, Txn{
		If:   []Cmp{{Key: key, Rev: rev}},
		Then: []Op{{Key: key, Value: encode(w, record)}},
		Read: []string{key},
	})
}

// deleteAt deletes a key if it has revision rev, and reports whether it did.
func (c *Catalog) deleteAt(ctx context.Context, key string, rev int64) (bool, error) {
	_, ok, err := c.commit(ctx, "", Txn{If: []Cmp{{Key: key, Rev: rev}}, Then: []Op{{Key: key, Delete: true}}, Read: []string{key}})
	return ok, err
}

// deleteIfPresent reads a key and deletes that revision of it. A key that is written in between stays.
func (c *Catalog) deleteIfPresent(ctx context.Context, key string) (found bool, err error) {
	ctx, done := bound(ctx)
	defer done()
	got, err := c.read(ctx, key)
	if err != nil || got[0].Mod == 0 {
		return false, err
	}
	_, err = c.deleteAt(ctx, key, got[0].Mod)
	return true, err
}

// deleteLatest deletes a key, also if it is written meanwhile. It retries until its deadline, since each lost race is
// another change's success.
func (c *Catalog) deleteLatest(ctx context.Context, key string) (found bool, err error) {
	ctx, done := bound(ctx)
	defer done()
	for {
		got, err := c.read(ctx, key)
		if err != nil || got[0].Mod == 0 {
			return found, err
		}
		found = true
		if deleted, err := c.deleteAt(ctx, key, got[0].Mod); deleted || err != nil {
			return found, err
		}
	}
}
