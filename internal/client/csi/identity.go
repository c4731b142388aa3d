package csi

import (
	"context"
	"fmt"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

type identity struct {
	spec.UnimplementedIdentityServer
	version string
}

func (i *identity) GetPluginInfo(context.Context, *spec.GetPluginInfoRequest) (*spec.GetPluginInfoResponse, error) {
	return &spec.GetPluginInfoResponse{Name: driver.Name, VendorVersion: i.version}, nil
}

// GetPluginCapabilities describes the driver as a whole, whichever services this process has.
func (i *identity) GetPluginCapabilities(context.Context, *spec.GetPluginCapabilitiesRequest) (*spec.GetPluginCapabilitiesResponse, error) {
	all := []*spec.PluginCapability{{Type: &spec.PluginCapability_VolumeExpansion_{
		VolumeExpansion: &spec.PluginCapability_VolumeExpansion{Type: spec.PluginCapability_VolumeExpansion_ONLINE},
	}}}
	for _, service := range []spec.PluginCapability_Service_Type{
		spec.PluginCapability_Service_CONTROLLER_SERVICE,
		spec.PluginCapability_Service_GROUP_CONTROLLER_SERVICE,
		spec.PluginCapability_Service_SNAPSHOT_METADATA_SERVICE,
	} {
		all = append(all, &spec.PluginCapability{Type: &spec.PluginCapability_Service_{Service: &spec.PluginCapability_Service{Type: service}}})
	}
	return &spec.GetPluginCapabilitiesResponse{Capabilities: all}, nil
}

// Probe does not ask the cluster: a failed probe restarts the driver, which would not help.
func (i *identity) Probe(context.Context, *spec.ProbeRequest) (*spec.ProbeResponse, error) {
	return &spec.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

// Dial returns a connection to the driver at an endpoint.
func Dial(endpoint string) (*grpc.ClientConn, error) {
	return grpc.NewClient("unix:"+socketPath(endpoint), grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// Probe returns ErrUnreachable unless a driver answers at the endpoint.
func Probe(ctx context.Context, endpoint string) error {
	conn, err := Dial(endpoint)
	if err == nil {
		defer conn.Close()
		_, err = spec.NewIdentityClient(conn).Probe(ctx, &spec.ProbeRequest{})
	}
	if err != nil {
		return fmt.Errorf("probe the driver at %s: %v: %w", endpoint, err, atoll.ErrUnreachable)
	}
	return nil
}
