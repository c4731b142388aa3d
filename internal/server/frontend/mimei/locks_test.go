package mimei_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	mimeifront "github.com/atollstore/atoll/internal/server/frontend/mimei"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMiMeiRespectsLocks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s, ctx, ok := servertest.New(t), t.Context(), clienttest.Succeeds(t)
	defer mustStop(t, s)
	c := newCaller(t, mimeiCluster{mimeifront.NewBackend(s.Env()), s})
	mid := c.medium("locked")
	c.do("MMBackup", c.sid, mid, "")
	name := ""
	ok(nil, s.Env().Catalog.EachMedium(ctx, "", func(m catalog.Medium) {
		if strings.HasSuffix(m.Name, mid) {
			name = m.Name
		}
	}))
	lock := &atollv1.UpdateVersionRequest{Name: name + "@last", LockUntil: timestamppb.New(time.Now().Add(time.Hour))}
	ok(s.Control().Versions.UpdateVersion(ctx, lock))
	if deleted, err := c.try("MMDelVers", c.sid, mid, "1"); err == nil {
		t.Errorf("it has deleted %v versions", deleted)
	}
	_, _ = c.try("MMDelete", c.sid, mid, "force=true") // The medium may go to the trash.
	ok(s.Control().Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}))
	if locked, err := s.Env().Catalog.LockedMedia(ctx); err != nil || len(locked) != 1 {
		t.Errorf("the locked media are %v, %v", locked, err)
	}
}
