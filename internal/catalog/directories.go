package catalog

import (
	"context"
)

// Directories returns the directories that have a record, each before those inside it.
func (c *MediaRecords) Directories(ctx context.Context) ([]Directory, error) {
	all, err := c.readAll(ctx, Scan{Prefix: dirPrefix}, func(kv KeyValue) (Directory, error) {
		d, err := decodeDir(kv)
		return *d, err
	})
	return all, wrapf(err, "list directories")
}
