package curve_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestCurveCallsAreEvents(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := servertest.New(t)
		clienttest.CreateUsers(t, s)
		call := func(name, args string) {
			t.Helper()
			_, body := clienttest.Send(t, s, "", "POST", "/curve/v1/"+name, args, "Content-Type", "application/json")
			if !strings.Contains(body, `"code": 0`) {
				t.Fatalf("%s: %s", name, body)
			}
		}
		const service = "/SnapshotCloneService?Version=0.0.6&User=alice&File=/disk&Action="
		_, body := clienttest.Send(t, s, "", "GET", service+"CreateSnapshot&Name=gold", "")
		var made struct{ UUID string }
		clienttest.NoError(t, json.Unmarshal([]byte(body), &made))
		clienttest.Send(t, s, "", "GET", service+"DeleteSnapshot&UUID="+made.UUID, "")
		clienttest.WantEvent(t, s, "delete version gold of volume", "disk", "alice")
		call("unlink", `{"owner":"alice","path":"/hers/disk"}`)
		clienttest.WantEvent(t, s, "move volume to the trash", "hers/disk", "alice")
	})
}
