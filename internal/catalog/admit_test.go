package catalog

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestRecordsAreBounded(t *testing.T) {
	tiertest.Standard(t)
	_, h, c := hookedCatalog(t)
	ctx, long := testContext(t), strings.Repeat("x", 1<<20)
	disk := Medium{Name: "disk", Kind: KindVolume, Size: 1 << 20}
	create := func(change func(*Medium)) error {
		m := disk
		change(&m)
		_, err := c.CreateMedium(ctx, m)
		return err
	}
	wantErr(t, create(func(m *Medium) { m.Props = map[string]string{"description": long[:maxPropValue+1]} }), atoll.ErrTooLarge)
	wantErr(t, create(func(m *Medium) { m.Props = map[string]string{long: "x"} }), atoll.ErrTooLarge)
	wantErr(t, create(func(m *Medium) { m.Owner = long }), atoll.ErrInvalid)
	_, err := c.MakeDirectory(ctx, "dir", long, false)
	wantErr(t, err, atoll.ErrInvalid)

	// A record that was written before the limits existed may exceed them.
	m := must(c.CreateMedium(ctx, disk))(t)
	m.Props = map[string]string{"description": long}
	m.Ancestors = slices.Repeat([]Ancestor{{Medium: 1}}, maxCloneDepth)
	m.Rev = mustTxn(t, h, Txn{Then: []Op{{Key: recordKey(m.ID), Value: encode("", m)}}}).Rev
	_, err = c.CreateClone(ctx, Medium{Name: "clone", Kind: KindVolume, Size: 1 << 20}, m.ID, 1, 0)
	wantErr(t, err, atoll.ErrTooLarge)
	m.Props["description"] = long + "x"
	_, err = c.UpdateMedium(ctx, m)
	wantErr(t, err, atoll.ErrTooLarge)
	m.Size, m.Props = 2<<20, map[string]string{"description": long, "colour": "red"}
	m = must(c.UpdateMedium(ctx, m))(t)
	m.Props["description"] = long[:len(long)/2]
	m = must(c.UpdateMedium(ctx, m))(t)

	wantErr(t, c.SetSchedule(ctx, m.ID, long), atoll.ErrTooLarge)
	if err := c.SetSchedule(ctx, m.ID, "yearly=1"); err != nil {
		t.Fatal(err)
	}
	s := must(c.Schedules(ctx))(t)[0]
	s = must(c.NoteSchedule(ctx, s, map[string]time.Time{"yearly": time.Unix(1, 0)}, time.Time{}))(t)
	for i := range 2 * maxRuleTimes {
		s = must(c.NoteSchedule(ctx, s, map[string]time.Time{fmt.Sprintf("every-%dm", i+1): now()}, time.Time{}))(t)
	}
	if len(s.Last) != maxRuleTimes || s.Last["yearly"].IsZero() {
		t.Errorf("%d rules are remembered, the present one at %v", len(s.Last), s.Last["yearly"])
	}
	if m = must(c.TrashMedium(ctx, m, Trash{Source: long}))(t); len(m.Trash.Source) != maxTrashSource {
		t.Errorf("a source of %d bytes is kept", len(m.Trash.Source))
	}
}

// A full catalog takes nothing new, and everything else goes on.
func TestFullCatalog(t *testing.T) {
	_, _, c := hookedCatalog(t)
	ctx, s := testContext(t), openSession(t, c, "a")
	defer s.Close(ctx)
	m := must(c.CreateMedium(ctx, Medium{Name: "disk", Kind: KindVolume, Size: 1 << 20}))(t)
	if err := c.SetFullness(ctx, s, Fullness{All: true}); err != nil {
		t.Fatal(err)
	}
	for changed := c.Changed(); !c.State().Fullness.All; changed = c.Changed() {
		<-changed
	}
	_, err := c.CreateMedium(ctx, Medium{Name: "more", Kind: KindVolume, Size: 1 << 20})
	wantErr(t, err, atoll.ErrNoSpace)
	_, err = c.MakeDirectory(ctx, "dir", "", false)
	wantErr(t, err, atoll.ErrNoSpace)
	_, err = c.CreateUser(ctx, User{Name: "eve"})
	wantErr(t, err, atoll.ErrNoSpace)
	m.Props = map[string]string{"colour": "red"}
	_, err = c.UpdateMedium(ctx, m)
	wantErr(t, err, atoll.ErrNoSpace)

	m.Props = map[string]string{serverProps + "kept": "1"}
	m = must(c.UpdateMedium(ctx, m))(t)
	m, _, err = c.RenameMedium(ctx, m, "other", RenameOptions{})
	if err != nil {
		t.Fatal(err)
	}
	must(c.TrashMedium(ctx, m, Trash{}))(t)
	must(c.PurgeMedium(ctx, m.ID))(t)
}

// etcd applies the write that crosses its quota and answers that it has no space. Later
// writes wait a while for the alarm to be cleared.
func TestWritesDuringAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, h, c := hookedCatalog(t)
		ctx, applied, cleared := testContext(t), true, time.Now().Add(2*alarmWait-time.Second)
		h.txn = func(txn Txn) error {
			if len(txn.Then) == 0 || time.Now().After(cleared) {
				return nil
			}
			if applied {
				mustTxn(t, h.KV, txn)
			}
			return atoll.ErrNoSpace
		}
		must(c.CreateUser(ctx, User{Name: "crossing"}))(t)
		applied = false
		_, err := c.CreateUser(ctx, User{Name: "refused"})
		wantErr(t, err, atoll.ErrNoSpace)
		must(c.CreateUser(ctx, User{Name: "waiting"}))(t)
	})
}
