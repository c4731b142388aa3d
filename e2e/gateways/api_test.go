package gateways_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// apiDriver uses the control API. Its value is the memo of the newest version.
type apiDriver struct{}

func (apiDriver) traits() traits { return traits{kind: "volume", follows: true, address: apiAddress} }

func (apiDriver) dial(_ context.Context, at target) (client, error) {
	c, err := at.client(at.user)
	return apiClient{c, at.medium}, err
}

type apiClient struct {
	*api.Client
	medium string
}

func (c apiClient) put(ctx context.Context, value string) error {
	_, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{c.medium}, Memo: value})
	return err
}

func (c apiClient) get(ctx context.Context) (value string, err error) {
	list, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: c.medium})
	if err != nil {
		return "", err
	}
	for _, v := range list.Versions {
		value = max(value, v.Memo)
	}
	return value, nil
}

func (c apiClient) close() { c.Close() }

// publicRPCs address no medium, and any user may call them.
var publicRPCs = []protoreflect.Name{"GetStatus", "ListNodes", "Diagnose", "Join", "ParseQuantity", "ListVolumes", "ListTrash", "ListUsers", "ListTasks",
	"CountMedia", "GetPermissions", "GetHistory", "GetCapacity", "CreateAccessKey", "ListAccessKeys", "RevokeAccessKey"}

// operations returns each RPC of each service, with the medium in every field that can name one.
func (apiDriver) operations(t *testing.T, at target) (all []operation) {
	fields := map[protoreflect.Name]any{"media": []string{at.medium}}
	for _, name := range []protoreflect.Name{"name", "path", "source", "from", "medium"} {
		fields[name] = at.medium
	}
	trashed, task := at.leftovers(t)
	services := atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		service := services.Get(i)
		if service.FullName() == atollv1connect.DemoServiceName {
			continue // Only demos serve this service.
		}
		for j := range service.Methods().Len() {
			rpc := service.Methods().Get(j)
			request := map[protoreflect.Name]any{}
			for name, value := range fields {
				if field := rpc.Input().Fields().ByName(name); field != nil && field.Kind() == protoreflect.StringKind {
					request[name] = value
				}
			}
			switch rpc.Name() {
			case "RestoreTrash", "PurgeTrash":
				request["id"] = trashed
			case "GetTask", "CancelTask":
				request["id"] = task
			}
			all = append(all, operation{string(rpc.Name()), slices.Contains(publicRPCs, rpc.Name()), func(ctx context.Context) (string, error) {
				return at.call(ctx, rpc, request)
			}})
		}
	}
	return all
}

const cloneSuffix = "-clone"

// leftovers clones the medium, flattens the clone and removes it. It returns the ids of that
// entry in the trash and of that task.
func (at target) leftovers(t *testing.T) (trashed, task string) {
	clone := at.medium + cloneSuffix
	must(t, at.root.Versions.CloneVersion, &atollv1.CloneVersionRequest{Source: at.medium + "@1", Name: clone, Owner: at.owner.name})
	task = must(t, at.root.Versions.Flatten, &atollv1.FlattenRequest{Name: clone}).Id
	eventually(t, "remove "+clone, func(ctx context.Context) error {
		entry, err := at.root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: clone})
		if err == nil {
			trashed = entry.Id
		}
		return err
	})
	return trashed, task
}

// call makes an RPC in Connect's JSON form.
func (at target) call(ctx context.Context, rpc protoreflect.MethodDescriptor, request any) (string, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return "", err
	}
	path := fmt.Sprintf("/%s/%s", rpc.Parent().FullName(), rpc.Name())
	if !rpc.IsStreamingServer() {
		return outcome(at.request(ctx, http.MethodPost, path, string(body), "Content-Type", "application/json"))
	}
	body = append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body))), body...)
	reply, err := outcome(at.request(ctx, http.MethodPost, path, string(body), "Content-Type", "application/connect+json"))
	const endOfStream = "\x02" // A stream has its error in its last message.
	if strings.HasPrefix(reply, endOfStream) && strings.Contains(reply, "permission_denied") {
		err = denied(reply)
	}
	return reply, err
}

func (apiDriver) oversize(ctx context.Context, at target) error {
	body := fmt.Sprintf(`{"media": [%q], "memo": %q}`, at.medium, strings.Repeat("x", 1<<20))
	r, err := at.request(ctx, http.MethodPost, atollv1connect.VersionServiceCreateVersionProcedure, body, "Content-Type", "application/json")
	if err == nil && !strings.Contains(r.body, "resource_exhausted") {
		err = fmt.Errorf("status %d: %.200s", r.status, r.body)
	}
	return err
}

func (apiDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	return at.hold(ctx, http.StatusMethodNotAllowed, atollv1connect.ClusterServiceGetStatusProcedure)
}
