package curve_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// Through Curve's throttle call, an owner changes a volume's limits only within those that root has set.
func TestOwnerKeepsWithinLimits(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testOwnerKeepsWithinLimits)
}

func testOwnerKeepsWithinLimits(t *testing.T) {
	primary := servertest.New(t)
	gateway := servertest.Join(t, primary)
	clienttest.CreateUsers(t, primary)
	clienttest.Succeeds(t)(primary.Control().Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "disk", Open: true}))
	for i, step := range []struct {
		user, args, code string
		rate             int64 // rate is the limit in force afterwards.
	}{
		{"alice", `"limit":100`, "0", 100},
		{"alice", `"limit":0`, "0", 0}, // Alice may remove her own limit.
		{"alice", `"limit":500`, "0", 500},
		{"root", `"limit":500,"burst":900,"burst_length":5`, "0", 500},
		{"alice", `"limit":0`, "-4", 500},
		{"alice", `"limit":501`, "-4", 500},
		{"alice", `"limit":500,"burst":901`, "-4", 500},
		{"alice", `"limit":500,"burst":900,"burst_length":6`, "-4", 500},
		{"alice", `"limit":100`, "0", 100},
		{"alice", `"limit":0`, "-4", 100},
		{"alice", `"limit":500,"burst":900,"burst_length":5`, "0", 500},
		{"root", `"limit":0`, "0", 0},
		{"alice", `"limit":9000`, "0", 9000},
	} {
		_, body := clienttest.Send(t, gateway, "", "POST", "/curve/v1/throttle", `{"owner":"`+step.user+`","password":"root_password","path":"/disk","throttle":"IOPS_TOTAL",`+step.args+`}`,
			"Content-Type", "application/json")
		h, release := clienttest.Hold(t, primary, "disk")
		rate := quota.Of(h).Throttle().Limits()[qos.IOPSTotal].Rate
		release()
		if !strings.Contains(body, `"code": `+step.code) || rate != step.rate {
			t.Errorf("step %d, %v: rate %d, reply %s", i, step, rate, body)
		}
	}
}

// The server's settings reach the gateway. Strict authentication applies to TCP, but not to the
// Unix socket.
func TestSettings(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testSettings)
}

func testSettings(t *testing.T) {
	s := servertest.New(t, "--curve-auth", "strict", "--curve-root-password", "secret", "--curve-sizes", "any")
	clienttest.Succeeds(t)(s.Control().Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice", Password: "a"}))
	tcp, err := virtualtest.NewAPIClient("http://"+s.APIAddr(), api.Credential{}, nil)
	clienttest.NoError(t, err)
	defer tcp.Close()
	socket := clienttest.API(t, s)
	for i, c := range []struct {
		client         *api.Client
		user, password string
		code           int
	}{
		{tcp, "alice", "", -4},
		{tcp, "alice", "a", 0},
		{socket, "alice", "", 0},
		{socket, "root", "root_password", -4},
		{socket, "root", "secret", 0},
	} {
		// Curve itself refuses a volume this small.
		body := fmt.Sprintf(`{"owner":%q,"password":%q,"path":"/disk%d","length":1048576}`, c.user, c.password, i)
		header := http.Header{"Content-Type": {"application/json"}}
		resp, err := c.client.Do(t.Context(), "POST", "/curve/v1/create", header, strings.NewReader(body), int64(len(body)))
		clienttest.NoError(t, err)
		var reply struct{ Code int }
		clienttest.NoError(t, errors.Join(json.NewDecoder(resp.Body).Decode(&reply), resp.Body.Close()))
		if reply.Code != c.code {
			t.Errorf("%s: code %d, want %d", body, reply.Code, c.code)
		}
	}
}
