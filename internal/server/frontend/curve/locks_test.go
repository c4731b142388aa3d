package curve_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestCurveRespectsLocks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCurveRespectsLocks)
}

func testCurveRespectsLocks(t *testing.T) {
	s, ok := servertest.New(t), clienttest.Succeeds(t)
	clienttest.CreateUsers(t, s)
	const service = "/SnapshotCloneService?Version=0.0.6&User=alice&File=/disk&Action="
	_, body := clienttest.Send(t, s, "", "GET", service+"CreateSnapshot&Name=gold", "")
	var made struct{ UUID string }
	if err := json.Unmarshal([]byte(body), &made); err != nil || made.UUID == "" {
		t.Fatal(body, err)
	}
	lock := &atollv1.UpdateVersionRequest{Name: "disk@last", LockUntil: timestamppb.New(time.Now().Add(time.Hour))}
	ok(s.Control().Versions.UpdateVersion(t.Context(), lock))
	if status, body := clienttest.Send(t, s, "", "GET", service+"DeleteSnapshot&UUID="+made.UUID, ""); status == 200 {
		t.Errorf("the snapshot is deleted: %s", body)
	}
	_, body = clienttest.Send(t, s, "", "POST", "/curve/v1/deleteforce", `{"owner":"root","password":"root_password","path":"/disk"}`, "Content-Type", "application/json")
	if strings.Contains(body, `"code": 0`) {
		t.Errorf("the volume is deleted: %s", body)
	}
	ok(s.Control().Versions.UpdateVersion(t.Context(), lock))
}
