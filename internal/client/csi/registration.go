package csi

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// kubelet calls the service pluginregistration.Registration on every socket in its registration
// directory. The service's two messages travel as unknown fields of an empty one, which saves
// a dependency on Kubernetes' modules.
const (
	// These are the field numbers of PluginInfo. All are strings.
	infoType, infoName, infoEndpoint, infoVersions = 1, 2, 3, 4
	// These are the field numbers of RegistrationStatus: a bool and a string.
	statusRegistered, statusError = 1, 2
)

// register serves the registration. If kubelet refuses the driver the server fails, so that the
// pod shows the reason and tries again.
func (s *Server) register(o Options) error {
	endpoint := socketPath(cmp.Or(o.KubeletEndpoint, o.Endpoint))
	if !filepath.IsAbs(endpoint) {
		return fmt.Errorf("kubelet's endpoint %q: want an absolute path: %w", endpoint, atoll.ErrInvalid)
	}
	server := grpc.NewServer()
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "pluginregistration.Registration", Methods: []grpc.MethodDesc{
		rawMethod("GetInfo", func([]byte) []byte { return pluginInfo(endpoint) }),
		rawMethod("NotifyRegistrationStatus", func(request []byte) []byte {
			if registered, reason := parseRegistrationStatus(request); registered {
				o.Log.Info("registered with kubelet", "endpoint", endpoint)
			} else {
				s.fail(fmt.Errorf("kubelet refused to register the driver: %s", reason))
			}
			return nil
		}),
	}}, nil)
	return s.serve(server, filepath.Join(o.RegistrationDir, driver.Name+"-reg.sock"))
}

// rawMethod makes a unary method of a function on encoded messages.
func rawMethod(name string, handle func(request []byte) (response []byte)) grpc.MethodDesc {
	return grpc.MethodDesc{MethodName: name, Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		request, response := &emptypb.Empty{}, &emptypb.Empty{}
		if err := decode(request); err != nil {
			return nil, err
		}
		response.ProtoReflect().SetUnknown(handle(request.ProtoReflect().GetUnknown()))
		return response, nil
	}}
}

func pluginInfo(endpoint string) (message []byte) {
	add := func(field protowire.Number, text string) {
		message = protowire.AppendString(protowire.AppendTag(message, field, protowire.BytesType), text)
	}
	add(infoType, "CSIPlugin")
	add(infoName, driver.Name)
	add(infoEndpoint, endpoint)
	add(infoVersions, "1.0.0")
	return message
}

func parseRegistrationStatus(message []byte) (registered bool, reason string) {
	for len(message) > 0 {
		field, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			return false, "its answer is malformed"
		}
		_, _, tagLength := protowire.ConsumeTag(message)
		switch value := message[tagLength:length]; {
		case field == statusRegistered && kind == protowire.VarintType:
			n, _ := protowire.ConsumeVarint(value)
			registered = n != 0
		case field == statusError && kind == protowire.BytesType:
			reason, _ = protowire.ConsumeString(value)
		}
		message = message[length:]
	}
	return registered, reason
}
