package csi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// controller implements the Controller, GroupController and SnapshotMetadata services.
type controller struct {
	spec.UnimplementedControllerServer
	spec.UnimplementedGroupControllerServer
	spec.UnimplementedSnapshotMetadataServer

	cluster   *driver.Cluster
	api       *api.Client
	lostAfter time.Duration
	// A call first locks the name of what it creates or deletes, without waiting. It then locks all the volumes that
	// it needs in one step.
	volumeNames, snapshotNames, volumes driver.Locks
}

func (c *controller) ControllerGetCapabilities(context.Context, *spec.ControllerGetCapabilitiesRequest) (*spec.ControllerGetCapabilitiesResponse, error) {
	out := &spec.ControllerGetCapabilitiesResponse{}
	for _, rpc := range []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		spec.ControllerServiceCapability_RPC_LIST_VOLUMES,
		spec.ControllerServiceCapability_RPC_GET_VOLUME,
		spec.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		spec.ControllerServiceCapability_RPC_GET_CAPACITY,
		spec.ControllerServiceCapability_RPC_CLONE_VOLUME,
		spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		spec.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		spec.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		spec.ControllerServiceCapability_RPC_GET_SNAPSHOT,
	} {
		out.Capabilities = append(out.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return out, nil
}

func (c *controller) ValidateVolumeCapabilities(ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	if len(r.VolumeCapabilities) == 0 {
		return nil, driver.Invalid("the volume capabilities are missing")
	}
	medium, err := c.findVolume(ctx, r.VolumeId)
	if err != nil {
		return nil, err
	}
	p, err := parseParameters(r.Parameters, r.MutableParameters)
	if err := cmp.Or(err, checkUse(medium.Kind, p, r.VolumeCapabilities)); err != nil {
		return &spec.ValidateVolumeCapabilitiesResponse{Message: status.Convert(err).Message()}, nil
	}
	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: &spec.ValidateVolumeCapabilitiesResponse_Confirmed{
		VolumeContext: r.VolumeContext, VolumeCapabilities: r.VolumeCapabilities, Parameters: r.Parameters, MutableParameters: r.MutableParameters,
	}}, nil
}

// checkUse refuses parameters and capabilities that do not suit a kind of medium.
func checkUse(kind string, p parameters, capabilities []*spec.VolumeCapability) error {
	for _, capability := range capabilities {
		if err := driver.CheckCapability(kind, capability); err != nil {
			return err
		}
	}
	if kind == driver.KindFileSystem && slices.ContainsFunc(capabilities, exclusive) && !slices.ContainsFunc(capabilities, driver.MultiNode) {
		return driver.Invalid("a shared file system cannot be kept to one node; use ReadWriteMany, or a class of volumes")
	}
	return p.check(kind)
}

// exclusive reports whether c is what Kubernetes sends for ReadWriteOncePod or ReadWriteOnce, which
// it leaves to the driver to enforce.
func exclusive(c *spec.VolumeCapability) bool {
	mode := c.GetAccessMode().GetMode()
	return mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER || mode == spec.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
}

func (c *controller) ControllerModifyVolume(ctx context.Context, r *spec.ControllerModifyVolumeRequest) (*spec.ControllerModifyVolumeResponse, error) {
	medium, unlock, err := c.lockVolume(ctx, r.VolumeId)
	if err != nil {
		return nil, err
	}
	defer unlock()
	p, err := parseParameters(nil, r.MutableParameters)
	if err := cmp.Or(err, p.check(medium.Kind)); err != nil {
		return nil, err
	}
	return &spec.ControllerModifyVolumeResponse{}, c.modify(ctx, medium, p)
}

// modify applies the mutable parameters that are given.
func (c *controller) modify(ctx context.Context, medium *atollv1.Entry, p parameters) (err error) {
	if p.redundancy != "" || p.minReplicas != nil || p.classParameters != (classParameters{}) {
		_, err = c.api.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{
			Name: medium.Path, Redundancy: p.redundancy, DiskClass: p.class, ColdClass: p.coldClass, ColdAfter: p.coldAfter, MinReplicas: p.minReplicas,
			Compress: p.compress,
		})
	}
	if err == nil && p.limits != nil {
		_, err = c.api.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: medium.Path, Limits: p.limits})
	}
	return err
}

func (c *controller) ControllerGetVolume(ctx context.Context, r *spec.ControllerGetVolumeRequest) (*spec.ControllerGetVolumeResponse, error) {
	medium, err := c.findVolume(ctx, r.VolumeId)
	if err != nil {
		return nil, err
	}
	return &spec.ControllerGetVolumeResponse{Volume: volumeMessage(medium), Status: &spec.ControllerGetVolumeResponse_VolumeStatus{}}, nil
}

func (c *controller) ControllerGetVolumeHealth(ctx context.Context, r *spec.ControllerGetVolumeHealthRequest) (*spec.ControllerGetVolumeHealthResponse, error) {
	medium, err := c.findVolume(ctx, r.VolumeId)
	if err != nil {
		return nil, err
	}
	health, err := c.api.Insight.GetMediumHealth(ctx, &atollv1.GetMediumHealthRequest{Name: medium.Path})
	if err != nil {
		return nil, err
	}
	return &spec.ControllerGetVolumeHealthResponse{VolumeHealth: &spec.VolumeHealth{VolumeId: medium.Id, HealthStatuses: healthEntries(health)}}, nil
}

// healthEntries returns one entry for a medium that is not healthy, with its worst problem.
func healthEntries(health *atollv1.GetMediumHealthResponse) []*spec.VolumeHealth_VolumeHealthEntry {
	if health.Health == "healthy" {
		return nil
	}
	entry := &spec.VolumeHealth_VolumeHealthEntry{Status: spec.VolumeHealthErrorType_DEGRADED, Reason: "ReplicasMissing"}
	if health.Health == "critical" && (health.Tolerates == nil || *health.Tolerates < 0) {
		entry.Status, entry.Reason = spec.VolumeHealthErrorType_INACCESSIBLE, "DataUnreadable"
	}
	for _, problem := range health.Problems {
		if problem.Severity == health.Health {
			entry.Message = problem.Text
			break
		}
	}
	return []*spec.VolumeHealth_VolumeHealthEntry{entry}
}

// GetCapacity returns how much data of the requested redundancy fits into its disk class or the cluster, and the user's
// quota. Volumes are thin, so one can be larger than that.
func (c *controller) GetCapacity(ctx context.Context, r *spec.GetCapacityRequest) (*spec.GetCapacityResponse, error) {
	p, err := parseParameters(r.Parameters, nil)
	if err != nil {
		return nil, err
	}
	cluster, err := c.api.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	if err != nil {
		return nil, err
	}
	users, err := c.api.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
	if err != nil {
		return nil, err
	}
	available, nodes := p.spaceOf(cluster)
	if policy, err := catalog.ParseRedundancy(p.redundancy); err == nil { // An error means that none was given.
		data, total := 1, policy.Replicas
		if policy.IsCoded() {
			data, total = policy.Data, policy.Data+policy.Parity
		}
		available = available * int64(cluster.DefaultReplicas) / int64(total) * int64(data)
		if total > int(nodes) {
			return &spec.GetCapacityResponse{}, nil
		}
	}
	if len(users.Users) == 1 && users.Users[0].QuotaBytes > 0 { // a user sees only itself
		available = min(available, max(0, users.Users[0].QuotaBytes-users.Users[0].UsedBytes))
	}
	return &spec.GetCapacityResponse{
		AvailableCapacity: available, MaximumVolumeSize: wrapperspb.Int64(atoll.MaxVolumeSize), MinimumVolumeSize: wrapperspb.Int64(atoll.MinVolumeSize),
	}, nil
}

func volumeMessage(medium *atollv1.Entry) *spec.Volume {
	return &spec.Volume{VolumeId: medium.Id, CapacityBytes: capacity(medium)}
}

func (c *controller) findVolume(ctx context.Context, id string) (*atollv1.Entry, error) {
	if id == "" {
		return nil, driver.Invalid("the volume ID is missing")
	}
	return c.cluster.Find(ctx, id)
}

// lockVolume finds a volume and locks it. It returns ABORTED if another call works on it.
func (c *controller) lockVolume(ctx context.Context, id string) (medium *atollv1.Entry, unlock func(), err error) {
	if unlock, err = c.volumes.TryLock(id); err != nil {
		return nil, nil, err
	}
	if medium, err = c.findVolume(ctx, id); err != nil {
		unlock()
		return nil, nil, err
	}
	return medium, unlock, nil
}

// path returns the full name of an entry of the driver's directory.
func (c *controller) path(name string) string { return c.cluster.Directory + "/" + name }

func (c *controller) setProperties(ctx context.Context, medium *atollv1.Entry, properties map[string]string) error {
	_, err := c.api.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: medium.Path, Properties: properties})
	return err
}

// unlessAbsent returns nil for ErrNotExist, and any other error unchanged.
func unlessAbsent(err error) error {
	if errors.Is(err, atoll.ErrNotExist) {
		return nil
	}
	return err
}
