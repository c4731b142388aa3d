package s3_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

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
		before := 0
		wantDirect := func(what string, mib int) {
			t.Helper()
			got := c.directMiB(t) - before
			before += got
			if got > mib || got < mib && virtualtest.Active() { // In real time, a busy machine can split a transfer.
				t.Errorf("%d MiB of %s went straight to shards, want %d", got, what, mib)
			}
		}
		c.createBucket(t, "coded", "ec=2+1")
		b, content := c.alice.in("coded"), randomText(5<<20)
		b.want(200, "PUT", "small", content[:1<<20])
		wantDirect("a small object", 0)
		b.want(200, "PUT", "whole", content)
		wantDirect("one PUT", 5)
		id := b.createUpload("parts")
		b.want(200, "POST", "parts?uploadId="+id, completion(b.uploadPart("parts", id, 1, content), b.uploadPart("parts", id, 2, "end")))
		wantDirect("a multipart upload", 5)

		ok(c.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 30, Redundancy: "ec=2+1"}))
		begun, err := c.root.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk"})
		noError(t, err)
		importing := clienttest.DialNBD(t, c.gateway, "disk@@"+begun.ImportId)
		noError(t, errors.Join(importing.WriteAt(ctx, []byte(content), 0, false), importing.Close()))
		ok(c.root.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{ImportId: begun.ImportId, Medium: "disk"}))
		wantDirect("an import", 5)

		ok(c.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
		c.copy(t, "disk")
		ok(c.root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true}))
		c.restore(t, &atollv1.RestoreFromRemoteRequest{Copies: []string{"disk"}})
		wantDirect("a restore", 5)

		got := make([]byte, len(content))
		noError(t, clienttest.DialNBD(t, c.primary, "disk").ReadAt(ctx, got, 0))
		wantEqual(t, "the restored volume being right", string(got) == content, true)
		b.wantContent("whole", content)
		b.at(c.primary).wantContent("parts", content+"end")
		clienttest.CheckMedia(t, c.primary, "coded", "disk")
	})
}
