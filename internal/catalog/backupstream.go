package catalog

import (
	"bufio"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// WriteBackup writes a backup without the CA to an empty file. It holds one page of the
// catalog in memory at a time. It fails with ErrUnavailable while a restored catalog is not
// yet reconciled with the nodes.
func (c *Catalog) WriteBackup(ctx context.Context, file io.WriterAt) error {
	defer c.holdHistory(ctx)()
	body, sum := io.NewOffsetWriter(file, backupFixed), sha256.New()
	buffered := bufio.NewWriter(io.MultiWriter(body, sum))
	z := gzip.NewWriter(buffered) // The writer keeps its first error and returns it from Close.
	enc := json.NewEncoder(z)
	enc.SetEscapeHTML(false)
	fmt.Fprintf(z, `{"cluster":"%v","taken":"%s","keys":[`, c.State().Cluster.ID, now().Format(time.RFC3339Nano))
	separator := ""
	rev, err := c.walk(ctx, Scan{Prefix: root}, true, func(page []KeyValue) error {
		if slices.ContainsFunc(page, func(kv KeyValue) bool { return kv.Key == keyRestored }) {
			return fmt.Errorf("it is being reconciled with the nodes: %w", atoll.ErrUnavailable)
		}
		for _, key := range backupKeys(page) {
			fmt.Fprint(z, separator)
			if err := enc.Encode(key); err != nil {
				return err
			}
			separator = ","
		}
		return nil
	})
	fmt.Fprintf(z, `],"rev":%d}`, rev)
	if err := errors.Join(err, z.Close(), buffered.Flush()); err != nil {
		return fmt.Errorf("back up the catalog: %w", err)
	}
	length, err := body.Seek(0, io.SeekCurrent)
	if err == nil {
		_, err = file.WriteAt(backupHeader(length, sum.Sum(nil)), 0)
	}
	return err
}
