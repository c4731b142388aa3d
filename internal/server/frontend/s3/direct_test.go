package s3_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// directMiB returns how much the cluster's servers have written straight to shards.
func (c *cluster) directMiB(t *testing.T) int {
	var bytes float64
	for _, gatherer := range []prometheus.Gatherer{c.primary.Metrics(), c.gateway.Metrics()} {
		families, err := gatherer.Gather()
		noError(t, err)
		for _, f := range families {
			if f.GetName() == "atoll_medium_direct_bytes_total" {
				bytes += f.Metric[0].Counter.GetValue()
			}
		}
	}
	return int(bytes) >> 20
}

func TestUploadsGoStraightToShards(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c := startWithDisks(t, 3, "--key-file", clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "key"), "one"))
		ok, ctx := clienttest.Succeeds(t), t.Context()
		c.createBucket(t, "coded", "ec=2+1")
		b, content := c.alice.in("coded"), randomText(5<<20)
		b.want(200, "PUT", "small", content[:1<<20])
		wantEqual(t, "the MiB of a small object", c.directMiB(t), 0)
		b.want(200, "PUT", "whole", content)
		wantEqual(t, "the MiB of one PUT", c.directMiB(t), 5)
		id := b.createUpload("parts")
		b.want(200, "POST", "parts?uploadId="+id, completion(b.uploadPart("parts", id, 1, content), b.uploadPart("parts", id, 2, "end")))
		wantEqual(t, "the MiB with a multipart upload", c.directMiB(t), 10)

		ok(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 30, Redundancy: "ec=2+1"}))
		begun, err := c.root.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk"})
		noError(t, err)
		importing := clienttest.DialNBD(t, c.gateway, "disk@@"+begun.ImportId)
		var writes errgroup.Group
		for off := 0; off < len(content); off += 1 << 20 {
			writes.Go(func() error { return importing.WriteAt(ctx, []byte(content[off:][:1<<20]), int64(off), false) })
		}
		noError(t, errors.Join(writes.Wait(), importing.Close()))
		ok(c.root.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{ImportId: begun.ImportId, Medium: "disk"}))
		wantEqual(t, "the MiB with an import", c.directMiB(t), 15)

		ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
		c.copy(t, "disk")
		ok(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true}))
		c.restore(t, &atollv1.RestoreFromRemoteRequest{Copies: []string{"disk"}})
		wantEqual(t, "the MiB with a restore", c.directMiB(t), 20)

		got := make([]byte, len(content))
		noError(t, clienttest.DialNBD(t, c.primary, "disk").ReadAt(ctx, got, 0))
		wantEqual(t, "the restored volume being right", string(got) == content, true)
		b.wantContent("whole", content)
		b.at(c.primary).wantContent("parts", content+"end")
		clienttest.CheckMedia(t, c.primary, "coded", "disk")
	})
}
