package gateways_test

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The gateways run on while the catalog is recovered. None lets the owner in until root has resumed access.
func TestNoGatewayAdmitsAfterARestore(t *testing.T) {
	tiertest.Extended(t)
	c := startCluster(t)
	s := &scene{loss: loss{ground: asOwner}, c: c, root: c.store.root, owner: c.owner, user: c.owner}
	var all []*holding
	for name, d := range drivers() {
		if d.traits().skip != "" || c.entry.s3 == "" && d.traits().bucket {
			continue
		}
		h := &holding{driver: d, name: name, medium: s.owner.name + "-" + name}
		t.Cleanup(h.disconnect)
		s.prepare(t, h)
		h.disconnect()
		all = append(all, h)
	}

	c.recoverStore(t)
	eventually(t, "the catalog is reconciled", func(ctx context.Context) error {
		_, err := s.root.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
		return err
	})
	read := func(ctx context.Context, h *holding) error {
		client, err := h.dialContents(ctx, s.target(h, c.entry, s.user))
		if err != nil {
			return err
		}
		defer client.close()
		return wantValue(ctx, client)
	}
	for _, h := range all {
		eventually(t, "root opens "+h.medium, func(ctx context.Context) error { // So no refusal below comes from an outage.
			_, err := c.entry.root.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: h.medium})
			return err
		})
		if bounded(t, "read", func(ctx context.Context) error { return read(ctx, h) }) == nil {
			t.Errorf("%s lets the user in before the review", h.name)
		}
	}
	must(t, s.root.Cluster.ResumeDeletion, &atollv1.ResumeDeletionRequest{AccessOnly: true})
	for _, h := range all {
		eventually(t, h.name+" lets the user in", func(ctx context.Context) error { return read(ctx, h) })
	}
}

// recoverStore restarts the controller on a catalog that was loaded like a backup.
func (c *cluster) recoverStore(t *testing.T) {
	c.store.stop(t)
	dataDir, before := filepath.Join(c.dir, c.store.name), c.store.process.Command()
	out, err := exec.Command(before.Path, "cluster", "recover", "--data", dataDir).CombinedOutput()
	if err != nil {
		t.Fatalf("recover: %v\n%s", err, out)
	}
	cmd := exec.Command(before.Path, before.Args[1:]...)
	cmd.Env, cmd.Dir = slices.Clone(before.Env), before.Dir
	if c.store.process, err = rig.Launch(t.Context(), cmd, dataDir+".notify"); err != nil {
		t.Fatalf("start the recovered server: %v", err)
	}
}
