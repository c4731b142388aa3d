package offsite

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestClusterGolden(t *testing.T) {
	for name, notes := range map[string]int{"cluster-1.json": 1, "cluster-1-keys.json": 6, "cluster-1-sign-on.json": 1} {
		want := golden(t, name)
		c, err := parseCluster(want, true)
		if got, _ := json.Marshal(c); err != nil || !bytes.Equal(got, want) || len(c.LeftOut.Notes()) != notes {
			t.Errorf("wrote %s (%v), want %s and %d notes", got, err, want, notes)
		}
	}
}

func FuzzCluster(f *testing.F) {
	f.Add(golden(f, "cluster-1.json"))
	f.Add(golden(f, "cluster-1-keys.json"))
	f.Add(golden(f, "cluster-1-sign-on.json"))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := parseCluster(data, false)
		if err == nil && len(c.AccessKeys)+len(c.SignOnKeys) > 0 {
			t.Errorf("a plaintext store gives %d access keys", len(c.AccessKeys)+len(c.SignOnKeys))
		}
		if err == nil && slices.ContainsFunc(c.Users, func(u User) bool { return u.Hash != "" || u.Admin }) {
			t.Errorf("a plaintext store gives a login: %+v", c.Users)
		}
	})
}

func TestChooseCluster(t *testing.T) {
	store, err := Create(t.Context(), catalog.Remote{Name: "nas", Kind: catalog.RemoteDirectory, Address: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	full := string(golden(t, "cluster-1.json"))
	for id, text := range map[string]string{"local": full, "east": full, "west": full, "empty": `{"format":1}`, "bad": "{", "newer": `{"format":2,"users":1}`} {
		if err := store.SetClusterDescription(t.Context(), id, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	for ids, want := range map[string]struct {
		chosen bool
		text   string
		err    error
	}{
		"east":        {chosen: true},
		"local":       {},
		"older":       {text: "no users"},
		"empty older": {},
		"east local":  {text: "--from east"},
		"east older":  {text: "--from east", err: atoll.ErrInvalid},
		"east west":   {text: "east or west", err: atoll.ErrInvalid},
		"bad":         {err: atoll.ErrCorrupt},
		"newer":       {err: atoll.ErrVersion},
	} {
		c, note, err := store.ChooseCluster(t.Context(), "local", strings.Fields(ids))
		if (c != nil) != want.chosen || !errors.Is(err, want.err) || !strings.Contains(fmt.Sprint(note, err), want.text) {
			t.Errorf("%s: %+v, %q, %v; want %+v", ids, c, note, err, want)
		}
	}
}

func TestSchedulesAsRules(t *testing.T) {
	st := &catalog.State{}
	for i := range catalog.MaxRulePaths + 3 {
		key := catalog.RemoteCopyKey{Medium: atoll.MediumID(i), Remote: "vault"}
		st.RemoteCopies.Set(key, catalog.RemoteCopy{Name: fmt.Sprint("m", i), Scheduled: i != 0, Trashed: i == 1, Keep: "daily=7", Interval: time.Hour})
	}
	got := schedulesAsRules(st)
	if len(got) != 2 || got[0].Name == got[1].Name || len(got[1].Paths) != 1 || got[1].Keep != "every=1h0m0s:1,daily=7" {
		t.Errorf("%+v", got)
	}
}
