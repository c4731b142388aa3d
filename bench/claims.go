package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// concurrentClaims is how many claims are bound and mounted concurrently.
const concurrentClaims = 200

// claimKind is a way to use a claim.
type claimKind struct {
	name       string
	capability *spec.VolumeCapability
}

func claimKinds() []claimKind {
	oneNode := &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER}
	allNodes := &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER}
	mount := func(fsType string) *spec.VolumeCapability_Mount {
		return &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{FsType: fsType}}
	}
	return []claimKind{
		{"ext4", &spec.VolumeCapability{AccessMode: oneNode, AccessType: mount("ext4")}},
		{"XFS", &spec.VolumeCapability{AccessMode: oneNode, AccessType: mount("xfs")}},
		{"block", &spec.VolumeCapability{AccessMode: oneNode, AccessType: &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}}},
		{"shared", &spec.VolumeCapability{AccessMode: allNodes, AccessType: mount("")}},
	}
}

// claims measures the CSI driver's own time from a new claim of 1 GiB to its mount in a pod's directory.
func (b *versionsBench) claims(ctx context.Context) (err error) {
	if os.Getuid() != 0 {
		return fmt.Errorf("%w: it needs root", errSkipped)
	}
	if err := installed("mkfs.ext4", "mkfs.xfs"); err != nil {
		return err
	}
	var undo cleanups
	defer undo.run(&err)
	d, err := b.startDriver(ctx, &undo)
	if err != nil {
		return err
	}
	for round := range b.rounds {
		for _, kind := range claimKinds() {
			var claim cleanups
			took, err := d.mountClaim(ctx, fmt.Sprint(kind.name, round), kind, &claim)
			claim.run(&err)
			if err != nil {
				return err
			}
			b.table.add("bind and mount, "+kind.name, "ms", goal{most: 2000}, ms(took))
		}
	}
	count := max(1, concurrentClaims/int(b.scale))
	claims, times, failures := make([]cleanups, count), make([]time.Duration, count), make([]error, count)
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() { times[i], failures[i] = d.mountClaim(ctx, fmt.Sprint("many", i), claimKinds()[0], &claims[i]) })
	}
	all.Wait()
	mounted := count - len(slices.DeleteFunc(slices.Clone(failures), func(err error) bool { return err == nil }))
	b.table.add(fmt.Sprint(count, " ext4 claims at once, mounted"), "claims", goal{least: float64(count)}, float64(mounted))
	b.table.add("the last of them after", "s", goal{}, slices.Max(times).Seconds())
	for i := range count {
		all.Go(func() { claims[i].run(&failures[i]) })
	}
	all.Wait()
	return errors.Join(failures...)
}

// csiDriver is "atoll csi" with both services.
type csiDriver struct {
	spec.ControllerClient
	spec.NodeClient
	dir string
}

// startDriver starts a server, and a driver that reaches it by TCP as a user with a directory.
func (b *versionsBench) startDriver(ctx context.Context, undo *cleanups) (*csiDriver, error) {
	port, err := freePorts() // The cluster uses the first three of these ten ports.
	if err != nil {
		return nil, err
	}
	c, err := b.cluster(ctx, "claims", "--nbd", fmt.Sprint("127.0.0.1:", port+3), "--redis", "none")
	if err != nil {
		return nil, err
	}
	undo.add(c.remove)
	user := &atollv1.CreateUserRequest{Name: "kubernetes", Password: "secret", Directory: "kubernetes"}
	if _, err := c.client.Users.CreateUser(ctx, user); err != nil {
		return nil, err
	}
	dir := filepath.Join(b.dir, "csi")
	endpoint := filepath.Join(dir, "csi.sock")
	cmd := exec.Command(b.bin, "csi", "--endpoint", endpoint, "--state-dir", filepath.Join(dir, "state"), "--log-level", "error",
		"--server", "http://"+c.address(), "--user", user.Name)
	cmd.Env, cmd.Stderr = append(os.Environ(), "ATOLL_PASSWORD="+user.Password), os.Stderr
	if _, err := undo.daemon(cmd); err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("unix:"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	undo.add(conn.Close)
	return &csiDriver{spec.NewControllerClient(conn), spec.NewNodeClient(conn), dir}, untilOK(ctx, time.Minute, func(ctx context.Context) error {
		_, err := spec.NewIdentityClient(conn).Probe(ctx, &spec.ProbeRequest{})
		return err
	})
}

// mountClaim makes the calls of the provisioner and of kubelet, once each.
func (d *csiDriver) mountClaim(ctx context.Context, name string, kind claimKind, undo *cleanups) (time.Duration, error) {
	staging, target := filepath.Join(d.dir, name+"-staging"), filepath.Join(d.dir, name+"-pod")
	if err := os.Mkdir(staging, 0o750); err != nil {
		return 0, err
	}
	began := time.Now()
	created, err := d.CreateVolume(ctx, &spec.CreateVolumeRequest{
		Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: 1 << 30}, VolumeCapabilities: []*spec.VolumeCapability{kind.capability},
	})
	if err != nil {
		return 0, fmt.Errorf("create %s: %w", name, err)
	}
	id := created.Volume.VolumeId
	undo.add(func() error {
		ctx := context.WithoutCancel(ctx) // the driver bounds its calls
		_, unpublished := d.NodeUnpublishVolume(ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: target})
		_, unstaged := d.NodeUnstageVolume(ctx, &spec.NodeUnstageVolumeRequest{VolumeId: id, StagingTargetPath: staging})
		_, deleted := d.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: id})
		return errors.Join(unpublished, unstaged, deleted)
	})
	if _, err := d.NodeStageVolume(ctx, &spec.NodeStageVolumeRequest{VolumeId: id, StagingTargetPath: staging, VolumeCapability: kind.capability}); err != nil {
		return 0, fmt.Errorf("stage %s: %w", name, err)
	}
	if _, err := d.NodePublishVolume(ctx, &spec.NodePublishVolumeRequest{VolumeId: id, StagingTargetPath: staging, TargetPath: target, VolumeCapability: kind.capability}); err != nil {
		return 0, fmt.Errorf("publish %s: %w", name, err)
	}
	return time.Since(began), nil
}
