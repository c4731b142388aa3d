package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// secretBytes is the length of a shared secret.
const secretBytes = 32

// Secret returns a secret that all servers of the cluster share under a name, drawn
// when it is first asked for.
func (c *TrustRecords) Secret(ctx context.Context, name string) ([]byte, error) {
	if name == "" || len(name) > maxElement {
		return nil, fmt.Errorf("shared secret %q: %w", name, atoll.ErrInvalid)
	}
	ctx, done := bound(ctx)
	defer done()
	var fresh [secretBytes]byte
	c.random.fill(fresh[:])
	key := secretPrefix + name
	have := fresh[:]
	res, err := c.putAt(ctx, key, 0, have)
	if err == errRaced {
		have, err = decodeAs[[]byte](res.Got[0])
	}
	if err != nil {
		return nil, fmt.Errorf("shared secret %s: %w", name, err)
	}
	if len(have) != secretBytes {
		return nil, fmt.Errorf("shared secret %s of %d bytes: %w", name, len(have), atoll.ErrCorrupt)
	}
	return have, nil
}

// dropSecrets extends t to delete all shared secrets.
func (c *TrustRecords) dropSecrets(ctx context.Context, t *Txn) error {
	kvs, _, err := c.scan(ctx, secretPrefix, "", 0)
	for _, kv := range kvs {
		t.Then = append(t.Then, Op{Key: kv.Key, Delete: true})
	}
	return err
}
