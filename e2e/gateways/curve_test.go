package gateways_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/curve"
)

// curveDriver uses Curve's calls and its snapshot service; their data path is NBD. Its value is
// the name of the newest snapshot.
type curveDriver struct{}

func (curveDriver) traits() traits { return traits{kind: "volume", follows: true, address: apiAddress} }

func (curveDriver) dial(_ context.Context, at target) (client, error) { return curveClient{at}, nil }

type curveClient struct{ target }

// action calls the snapshot service.
func (c curveClient) action(ctx context.Context, name string, query url.Values) (string, error) {
	path := "/SnapshotCloneService?Version=1&Action=" + name + "&" + query.Encode()
	r, err := c.request(ctx, http.MethodGet, path, "")
	var reply struct{ Code string }
	if err == nil {
		err = json.Unmarshal([]byte(r.body), &reply)
	}
	switch {
	case err != nil:
	case reply.Code == "-7":
		err = denied(r.body)
	case reply.Code != "0":
		err = errors.New(r.body)
	}
	return r.body, err
}

// call makes a call of Curve's client library.
func (c curveClient) call(ctx context.Context, name string, args map[string]any) (code curve.Code, body string, err error) {
	args["owner"], args["password"] = c.user.name, c.user.password
	text, err := json.Marshal(args)
	if err != nil {
		return 0, "", err
	}
	r, err := c.request(ctx, http.MethodPost, "/curve/v1/"+name, string(text), "Content-Type", "application/json")
	var reply struct{ Code int }
	if err == nil {
		err = json.Unmarshal([]byte(r.body), &reply)
	}
	return curve.Code(-reply.Code), r.body, err
}

func (c curveClient) put(ctx context.Context, value string) error {
	_, err := c.action(ctx, "CreateSnapshot", url.Values{"User": {c.user.name}, "File": {"/" + c.medium}, "Name": {value}})
	return err
}

func (c curveClient) snapshots(ctx context.Context) ([]curve.Snapshot, error) {
	text, err := c.action(ctx, "GetFileSnapshotInfo", url.Values{"User": {c.user.name}, "File": {"/" + c.medium}, "Limit": {"1000"}})
	var reply struct{ Snapshots []curve.Snapshot }
	if err == nil {
		err = json.Unmarshal([]byte(text), &reply)
	}
	return reply.Snapshots, err
}

func (c curveClient) get(ctx context.Context) (value string, err error) {
	all, err := c.snapshots(ctx)
	for _, s := range all {
		value = max(value, s.Name)
	}
	return value, err
}

func (curveClient) close() {}

// curvePublic are the calls and actions that address no volume.
var curvePublic = []string{"close", "clusterid", "poolsets", "CancelSnapshot", "GetFileSnapshotList", "GetCloneTaskList"}

// operations returns each call and each action, with all arguments that any of them takes.
func (curveDriver) operations(t *testing.T, at target) (all []operation) {
	c, path := curveClient{at}, "/"+at.medium
	calls, actions := curve.Operations()
	at.leftovers(t)
	for _, name := range calls {
		path := path
		if name == "recover" {
			path += cloneSuffix
		}
		all = append(all, operation{name, slices.Contains(curvePublic, name), func(ctx context.Context) (string, error) {
			return c.try(ctx, name, path)
		}})
	}
	all = append(all, operation{name: "recover of what is not in the trash", public: at.user.name != "", try: func(ctx context.Context) (string, error) {
		return c.try(ctx, "recover", "/missing")
	}})
	snapshot, task := c.ownersIDs(t)
	for _, name := range actions {
		// A client without credentials claims to be the owner.
		query := url.Values{"User": {at.owner.name}, "File": {path}, "Name": {"x"}, "UUID": {snapshot}, "Source": {snapshot}, "Destination": {"/" + at.own}, "Lazy": {"true"}}
		if at.user.name != "" {
			query.Set("User", at.user.name)
		}
		switch {
		case strings.HasSuffix(name, "List"):
			query = url.Values{"User": query["User"]}
		case name == "Clone":
			query.Set("Destination", "/"+at.own+"-new")
		case name == "Flatten" || strings.Contains(name, "CloneTask"):
			query.Set("UUID", task)
			query.Del("File")
		}
		all = append(all, operation{name, slices.Contains(curvePublic, name), func(ctx context.Context) (string, error) {
			return c.action(ctx, name, query)
		}})
	}
	return all
}

// try makes a call on a path.
func (c curveClient) try(ctx context.Context, name, path string) (string, error) {
	code, body, err := c.call(ctx, name, map[string]any{
		"path": path, "new_path": "/" + c.own + "-new", "new_owner": "bert", "length": 1 << 30, "throttle": "IOPS_TOTAL", "limit": 1, "precise": true,
	})
	if code == curve.AuthFail {
		err = denied(body)
	}
	return body, err
}

// ownersIDs returns the UUIDs of a snapshot of the volume and of the task of a clone of it.
func (c curveClient) ownersIDs(t *testing.T) (snapshot, task string) {
	c.user = c.owner
	all, err := c.snapshots(t.Context())
	if err != nil || len(all) == 0 {
		t.Fatalf("snapshots: %v, %v", all, err)
	}
	clones := must(t, c.root.Versions.ListChildren, &atollv1.ListChildrenRequest{Name: c.medium}).Children
	text, err := c.action(t.Context(), "Clone", url.Values{
		"User": {c.user.name}, "Source": {all[0].UUID}, "Destination": {"/" + c.medium + "-lazy" + strconv.Itoa(len(clones))}, "Lazy": {"true"},
	})
	var reply struct{ UUID string }
	if err != nil || json.Unmarshal([]byte(text), &reply) != nil {
		t.Fatalf("clone: %s, %v", text, err)
	}
	return all[0].UUID, reply.UUID
}

func (curveDriver) oversize(ctx context.Context, at target) error {
	code, body, err := curveClient{at}.call(ctx, "stat", map[string]any{"path": "/" + at.medium, "session": strings.Repeat("x", 64<<10)})
	if err == nil && code != curve.ParamError {
		err = fmt.Errorf("reply %s", body)
	}
	return err
}

func (curveDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	return at.hold(ctx, http.StatusOK, "/SnapshotCloneService?Version=1&Action=GetCloneTasks&User="+at.owner.name)
}
