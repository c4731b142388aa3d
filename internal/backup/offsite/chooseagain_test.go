package offsite

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

func TestRepeatedRestore(t *testing.T) {
	failed := EarlierRestore{Job: catalog.RemoteJob{Kind: catalog.JobRestore, CopyID: "b-b00000010", Ended: monday, Error: "failed", Position: "1"}}
	for _, c := range []struct {
		name, groups    string
		here, resumable bool // Medium a is here from the first group, and b has failed in it.
		want            string
	}{
		{"one is here", "1:ab 2:ab", true, false, "b@1"},
		{"one can resume", "1:ab 2:ab", false, true, "a@1 b@1"},
		{"its copy is damaged", "1:aB 2:ab", false, true, "a@2 b@2"},
		{"that, and one is here", "1:aB 2:ab", true, true, ""},
		{"the group has expired", "1:-- 2:ab", true, true, ""},
		{"no rule", "1:ab!/ 2:ab!/", true, true, "b@1"},
		{"no rule and no progress", "1:ab!/ 2:ab!/", true, false, ""},
		{"no rule and none is here", "1:ab!/ 2:ab!/", false, true, "b@1"},
	} {
		ch := Chooser{Listing: storeOf(c.groups), Origins: map[string]string{}, Earlier: map[string]EarlierRestore{}}
		if c.here {
			ch.Origins["a"], ch.Earlier["a"] = "cluster/a", EarlierRestore{CopyID: "a-a00000010"}
		}
		if c.resumable {
			ch.Earlier["b"] = failed
		}
		if p, err := ch.All(); err != nil || labels(p.Copies) != c.want || len(p.Copies)+len(p.Missing)+len(ch.Origins) != 2 {
			t.Errorf("%s: %q, missing %v, %v", c.name, labels(p.Copies), p.Missing, err)
		}
	}
	ch := Chooser{Listing: storeOf("1:ab!/ 2:ab!/"), Earlier: map[string]EarlierRestore{"b": failed}}
	if p, err := planNamed(t, ch, "a", "b"); err == nil {
		t.Errorf("a torn snapshot: %q", labels(p.Copies))
	}
	wantChoice(t, ch, "b", "b-b00000010")
	wantChoice(t, ch, "b@2", "b-b00000020")
	ch.NewName = "other"
	wantChoice(t, ch, "b", "b-b00000020")
	ch.NewName, ch.At = "", monday.Add(9*time.Hour)
	wantChoice(t, ch, "b", "b-b00000020")
}

func TestRestoreAfterPartner(t *testing.T) {
	for _, c := range []struct {
		name, groups, spec, as, cluster string
		failed                          bool
		refusal                         string
	}{
		{name: "the same group", groups: "1:ab 2:a-", spec: "b"},
		{name: "a newer group", groups: "1:ab 2:ab", spec: "b", refusal: "b@1"},
		{name: "no rule", groups: "1:ab!/ 2:ab!/", spec: "b", refusal: "b@1"},
		{name: "the group has expired", groups: "1:-- 2:ab", spec: "b", refusal: "another instant"},
		{name: "that, and a version", groups: "1:-- 2:ab", spec: "b@2"},
		{name: "another rule", groups: "1:a 2:b/x", spec: "b"},
		{name: "a version", groups: "1:ab 2:ab", spec: "b@2"},
		{name: "a new name", groups: "1:ab 2:ab", spec: "b", as: "new"},
		{name: "its own cluster", groups: "1:ab 2:ab", spec: "b", cluster: "cluster"},
		{name: "that, after a failure", groups: "1:ab 2:ab", spec: "b", cluster: "cluster", failed: true, refusal: "b@1"},
	} {
		ch := Chooser{Listing: storeOf(c.groups), NewName: c.as, Origins: map[string]string{"a": "cluster/a"}}
		ch.cluster, ch.Earlier = c.cluster, map[string]EarlierRestore{"a": {CopyID: "a-a00000010"}}
		if c.failed {
			ch.Earlier["b"] = EarlierRestore{CopyID: "b-b00000010"}
		}
		if p, err := planNamed(t, ch, c.spec); (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) || len(p.Notes) > 0 {
			t.Errorf("%s: %q, notes %q, %v", c.name, labels(p.Copies), p.Notes, err)
		}
	}
}
