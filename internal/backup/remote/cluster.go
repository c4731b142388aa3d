package remote

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	clustersPrefix = "clusters/"
	// maxClusterDescription bounds a description before compression, and maxBody after it.
	maxClusterDescription = 16 << 20
)

func (r *Remote) clusterName(cluster string) string {
	return r.sealer.mediumDir(cluster).under(clustersPrefix) + "description"
}

// Encrypted reports whether objects are secret, and can only have been written with the key.
func (r *Remote) Encrypted() bool { return r.sealer.encrypts() }

// SetClusterDescription replaces the caller's bytes about a cluster. It may fail with ErrTooLarge.
func (r *Remote) SetClusterDescription(ctx context.Context, cluster string, data []byte) error {
	if len(data) > maxClusterDescription {
		return fmt.Errorf("it has %d bytes, and the limit is %d: %w", len(data), maxClusterDescription, atoll.ErrTooLarge)
	}
	var body bytes.Buffer
	w := gzip.NewWriter(&body)
	_, err := w.Write(data)
	if err = errors.Join(err, w.Close()); err != nil {
		return err
	}
	return r.put(ctx, kindCluster, r.clusterName(cluster), body.Bytes())
}

// ClusterDescription returns what SetClusterDescription stored. It may fail with ErrNotExist or ErrCorrupt.
func (r *Remote) ClusterDescription(ctx context.Context, cluster string) ([]byte, error) {
	// A single request has to suffice, because the object may be replaced between two.
	body, err := r.get(ctx, kindCluster, r.clusterName(cluster), maxBody)
	if err != nil {
		return nil, err
	}
	var data []byte
	reader, err := gzip.NewReader(bytes.NewReader(body))
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(reader, maxClusterDescription+1))
	}
	if len(data) > maxClusterDescription {
		err = atoll.ErrTooLarge
	}
	if err != nil {
		return nil, fmt.Errorf("decompress %s: %v: %w", r.clusterName(cluster), err, atoll.ErrCorrupt)
	}
	return data, nil
}
