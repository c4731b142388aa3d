package csi

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestSocket(t *testing.T) {
	dir := socketDir(t)
	socket, file := filepath.Join(dir, "csi.sock"), filepath.Join(dir, "file")
	crashed := must(net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"}))(t)
	crashed.SetUnlinkOnClose(false)
	if err := errors.Join(crashed.Close(), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	equal(t, "nobody answers", errors.Is(Probe(t.Context(), socket), atoll.ErrUnreachable), true)
	startDriver(t, Options{Endpoint: socket, CallTimeout: patience})
	for endpoint, want := range map[string]error{
		socket: atoll.ErrBusy, file: atoll.ErrExist, "tcp://127.0.0.1:1": atoll.ErrInvalid, filepath.Join(dir, strings.Repeat("x", 100)): atoll.ErrInvalid,
	} {
		if _, err := Start(Options{Endpoint: endpoint}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", endpoint, err, want)
		}
	}
	equal(t, "probe", Probe(t.Context(), socket), nil)
	equal(t, "mode", must(os.Stat(socket))(t).Mode().Perm(), 0o660)
}

type brokenNode struct{ spec.UnimplementedNodeServer }

func (brokenNode) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	panic("a bug")
}

func TestPanicFailsOnlyItsCall(t *testing.T) {
	_, conn := startDriver(t, Options{Node: brokenNode{}, CallTimeout: patience})
	refused(spec.NewNodeClient(conn).NodeGetInfo(t.Context(), &spec.NodeGetInfoRequest{}))(t, codes.Internal, "a bug")
	refused(spec.NewControllerClient(conn).ListVolumes(t.Context(), &spec.ListVolumesRequest{}))(t, codes.Unimplemented, "")
}

func TestRegistration(t *testing.T) {
	dir := socketDir(t)
	s, _ := startDriver(t, Options{RegistrationDir: dir, KubeletEndpoint: "/host/csi.sock"})
	socket := filepath.Join(dir, "csi.atollstore.io-reg.sock")
	kubelet := must(Dial(socket))(t)
	defer kubelet.Close()
	invoke := func(method, encoded string) string {
		request, response := &emptypb.Empty{}, &emptypb.Empty{}
		request.ProtoReflect().SetUnknown([]byte(encoded))
		if err := kubelet.Invoke(t.Context(), "/pluginregistration.Registration/"+method, request, response); err != nil {
			t.Fatal(err)
		}
		return string(response.ProtoReflect().GetUnknown())
	}
	equal(t, "info", invoke("GetInfo", ""), "\x0a\x09CSIPlugin\x12\x11csi.atollstore.io\x1a\x0e/host/csi.sock\x22\x051.0.0")
	invoke("NotifyRegistrationStatus", "\x08\x01")
	equal(t, "failures after a success", len(s.Failed()), 0)
	invoke("NotifyRegistrationStatus", "\x12\x07no node")
	equal(t, "failure", (<-s.Failed()).Error(), "kubelet refused to register the driver: no node")
	s.Close()
	_, err := os.Stat(socket)
	equal(t, "the socket is removed", os.IsNotExist(err), true)
}

func FuzzRegistrationStatus(f *testing.F) {
	f.Add([]byte("\x08\x01\x12\x02no"))
	f.Add([]byte("\x12\x7fshort"))
	f.Fuzz(func(t *testing.T, message []byte) {
		if registered, _ := parseRegistrationStatus(message); registered && len(message) < 2 {
			t.Errorf("%q counts as registered", message)
		}
	})
}
