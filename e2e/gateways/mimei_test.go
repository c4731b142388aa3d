package gateways_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/mimei"
)

// mimeiDriver uses a database or a file system whose mid is its name.
type mimeiDriver struct{ kind string }

func (d mimeiDriver) traits() traits { return traits{kind: d.kind, address: apiAddress} }

// loginMiMei begins a session of the target's user, or of a guest.
func loginMiMei(at target) (c *mimei.Client, sid string, err error) {
	if c, err = mimei.Dial(at.api, nil); err != nil {
		return nil, "", err
	}
	var credentials []string
	if at.user.name != "" {
		credentials = []string{at.user.name, at.user.password}
	}
	me, err := c.Login(credentials...)
	if err != nil {
		return nil, "", errors.Join(err, c.Close())
	}
	return c, me.Sid, nil
}

func (d mimeiDriver) dial(_ context.Context, at target) (client, error) {
	c, sid, err := loginMiMei(at)
	if err != nil {
		return nil, err
	}
	m := &mimeiClient{Client: c, file: d.kind == "fs"}
	if m.file {
		const readWriteCreate = 0x42
		m.handle, err = c.MFOpenByPath(sid, at.medium, "/"+valueFile, readWriteCreate)
	} else {
		m.handle, err = c.MMOpen(sid, at.medium, "cur")
	}
	if err != nil {
		m.close()
	}
	return m, err
}

type mimeiClient struct {
	*mimei.Client
	handle string
	file   bool
}

func (c *mimeiClient) put(_ context.Context, value string) error {
	if !c.file {
		return c.Set(c.handle, "value", value)
	}
	_, err := c.MFSetData(c.handle, []byte(value), 0)
	return err
}

func (c *mimeiClient) get(context.Context) (string, error) {
	if !c.file {
		return mimei.As[string](c.Get(c.handle, "value"))
	}
	data, err := c.MFGetData(c.handle, 0, -1)
	return string(data), err
}

// close also closes the handle, which would outlast the connection.
func (c *mimeiClient) close() {
	if c.handle != "" {
		_ = c.MMClose(c.handle) // The server may have closed it, or may have stopped.
	}
	_ = c.Close()
}

// mimeiPublic are the calls that address no medium by its mid.
var mimeiPublic = strings.Fields(`Login LoginWithPPT Logout Register SessionInfo SetUserInfo SignPPT RequestService
	MMCreate MMGetAppDataID MMList MFOpenTempFile`)

// operations returns each call that the server lists. Calls take a handle, or a session and a mid. Handles are secret,
// so another user tries the mid and their own session in place of a handle.
func (mimeiDriver) operations(t *testing.T, at target) (all []operation) {
	c, sid, err := loginMiMei(at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	add := func(name string, public bool, args []any) {
		all = append(all, operation{fmt.Sprintf("%s%v", name, args), public, func(context.Context) (string, error) {
			result, err := c.Call(name, args...)
			if errors.Is(err, mimei.ErrSession) { // A lost session would make every call look refused.
				if _, lost := c.SessionInfo(sid); lost != nil {
					return "", fmt.Errorf("the session is lost: %v", lost)
				}
			}
			// A medium appears not to exist to users who may not see it.
			for _, refusal := range []error{mimei.ErrRight, mimei.ErrNotExist, mimei.ErrSession, mimei.ErrAuth} {
				if errors.Is(err, refusal) {
					err = denied(err)
				}
			}
			return fmt.Sprintf("%s", result), err
		}})
	}
	special := mimeiArguments(sid, at)
	for _, name := range mimeiCalls(t, at) {
		switch {
		case name == "Logout" || name == "Register": // They would end the session, or add a user.
		case slices.Contains(mimeiPublic, name):
			add(name, true, arguments(t, name, sid, ""))
		case special[name] != nil:
			add(name, false, special[name])
		default:
			add(name, false, arguments(t, name, sid, at.medium))
			add(name, false, arguments(t, name, at.medium, at.medium))
		}
	}
	for _, path := range []string{"/mm/" + strings.ReplaceAll(at.medium, "/", "%2F") + "/" + valueFile + "?sid=" + sid, "/getvar?name=mminfo&arg0=" + at.medium + "&sid=" + sid} {
		all = append(all, operation{name: "GET " + path, try: func(ctx context.Context) (string, error) {
			r, err := at.request(ctx, http.MethodGet, path, "")
			if r.status == http.StatusNotFound {
				return r.body, denied(r.body)
			}
			return outcome(r, err)
		}})
	}
	return all
}

// mimeiArguments has the calls that name a medium elsewhere than in their first two arguments,
// or that check the form of others first.
func mimeiArguments(sid string, at target) map[string][]any {
	mid, here := at.medium, "http://"+at.api
	return map[string][]any{
		"GetVar":          {sid, "mminfo", mid},
		"GetVarByContext": {sid, "mminfo", map[string]string{"arg0": mid}},
		"Hmset":           {mid, "key", mimei.FVPair{Field: "field", Value: "x"}},
		"Lmove":           {mid, "from", "to", "left", "right"},
		"Mset":            {mid, "key", "x"},
		"MMBackup":        {sid, mid, "memo"},
		"MMRestore":       {sid, mid, "1"},
		"MMOpenUrl":       {sid, "mm://" + mid},
		"MMCreateAppData": {sid, mid, "App", "", "", 0},
		"MMOpenAppData":   {sid, mid, "App", "", "cur", ""},
		"MMSync":          {sid, mid, here, "1"},
		"MMPublish":       {sid, mid, here, "1"},
		"MMProvide":       {sid, mid, here},
		"MiMeiPublish":    {sid, "", mid},
		"MiMeiFindProvs":  {sid, "", mid, 1},
		"FSCopy":          {sid, "/copy", "mm://" + mid + "/" + valueFile, ""},
		"MFOpenMacFile":   {sid, mid, strings.Repeat("A", 27)},
	}
}

func mimeiCalls(t *testing.T, at target) []string {
	text, err := outcome(at.request(t.Context(), http.MethodGet, "/mimei/", ""))
	var list struct{ Result []string }
	if err != nil || json.Unmarshal([]byte(text), &list) != nil {
		t.Fatalf("list the calls: %s, %v", text, err)
	}
	slices.Sort(list.Result)
	return list.Result
}

// arguments invents a call's arguments from the types of the Go client's method. The first two strings are given.
func arguments(t *testing.T, name string, first ...string) (args []any) {
	method, ok := reflect.TypeFor[*mimei.Client]().MethodByName(name)
	if !ok {
		t.Errorf("the Go client lacks the call %s", name)
		return nil
	}
	for i := 1; i < method.Type.NumIn(); i++ {
		kind := method.Type.In(i)
		if method.Type.IsVariadic() && i == method.Type.NumIn()-1 {
			kind = kind.Elem()
		}
		switch {
		case kind.Kind() == reflect.String && i <= len(first):
			args = append(args, first[i-1])
		case kind.Kind() == reflect.String, kind.Kind() == reflect.Interface:
			args = append(args, "1") // "1" is also a valid version number.
		default:
			args = append(args, reflect.Zero(kind).Interface())
		}
	}
	return args
}

// spaces is an endless body.
type spaces struct{}

func (spaces) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = ' '
	}
	return len(p), nil
}

func (d mimeiDriver) oversize(ctx context.Context, at target) error {
	const limit = 64 << 20
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+at.api+"/mimei/Set", io.LimitReader(spaces{}, limit+1))
	if err != nil {
		return err
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusRequestEntityTooLarge {
		text, _ := io.ReadAll(reply.Body)
		return fmt.Errorf("status %d: %s", reply.StatusCode, text)
	}
	return nil
}

// hold opens a WebSocket, which needs no login.
func (mimeiDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	return at.hold(ctx, http.StatusSwitchingProtocols, "/mimei/ws", "Connection", "Upgrade", "Upgrade", "websocket",
		"Sec-WebSocket-Version", "13", "Sec-WebSocket-Key", strings.Repeat("A", 22)+"==")
}
