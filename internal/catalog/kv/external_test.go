package kv

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// statusForRoot is an etcd of a release that shows its status only to root.
type statusForRoot struct {
	pb.UnimplementedKVServer
	pb.UnimplementedMaintenanceServer
}

func (statusForRoot) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{}, nil
}

func (statusForRoot) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return nil, rpctypes.ErrGRPCPermissionDenied
}

func TestExternalEtcdThatRefusesStatus(t *testing.T) {
	socket := filepath.Join(privateDir(t), "etcd.sock")
	l := must(net.Listen("unix", socket))(t)
	server := grpc.NewServer()
	pb.RegisterKVServer(server, statusForRoot{})
	pb.RegisterMaintenanceServer(server, statusForRoot{})
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	e := must(ExternalEtcd{Endpoints: []string{"unix://" + socket}}.Dial(testContext(t), nil))(t)
	defer e.Close()
	_, err := e.Status(testContext(t))
	wantErr(t, err, atoll.ErrDenied)
}
