package s3

import (
	"context"
	"net/http/httptest"
	"reflect"
	"slices"
	"testing"
)

// A new field of Rules fails this test until ChangesSince describes it.
func TestEveryRuleHasAnEvent(t *testing.T) {
	fields := reflect.TypeFor[Rules]()
	for i := range fields.NumField() {
		var rules Rules
		switch v := reflect.ValueOf(&rules).Elem().Field(i); v.Kind() {
		case reflect.String:
			v.SetString("x")
		case reflect.Bool:
			v.SetBool(true)
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		case reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
		}
		if name, changes := fields.Field(i).Name, rules.ChangesSince(&Rules{}); (len(changes) == 0) != (name == "Tags") {
			t.Errorf("a change of %s has the events %q", name, changes)
		}
	}
}

func TestOperationsWithoutRulesHaveEvents(t *testing.T) {
	var got []string
	g := newVersioned(t)
	g.gateway.Note = func(_ context.Context, _, text string) { got = append(got, text) }
	g.gateway.Count = g.gateway.Note
	g.setBlock()
	id := g.change(200, "PUT", "k", "text", headerACL, aclPublic)
	marker := g.change(204, "DELETE", "k", "")
	g.change(204, "DELETE", "k?versionId="+marker, "")
	g.change(204, "DELETE", "k?versionId="+id, "")
	g.change(204, "DELETE", "k?versionId="+id, "")
	q := &request{Gateway: g.gateway, r: httptest.NewRequest("PUT", "/", nil), ctx: t.Context(), op: &operation{name: "PutBucketNews", scope: rulesScope, writes: true}}
	q.noteOutcome(nil)
	want := []string{"make an object public by its ACL in bucket", "permanently delete a version of an object in bucket", "PutBucketNews on bucket"}
	if !slices.Equal(got, want) {
		t.Errorf("the events are %q, want %q", got, want)
	}
}
