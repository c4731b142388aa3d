package catalog

import (
	"context"
	"fmt"
)

// Directories returns the directories that have a record, each before those inside it.
func (c *Catalog) Directories(ctx context.Context) ([]Directory, error) {
	kvs, _, err := c.scan(ctx, dirPrefix, "", 0)
	if err != nil {
		return nil, fmt.Errorf("list directories: %w", err)
	}
	all := make([]Directory, len(kvs))
	for i, kv := range kvs {
		d, err := decodeDir(kv)
		if err != nil {
			return nil, fmt.Errorf("list directories: %w", err)
		}
		all[i] = *d
	}
	return all, nil
}
