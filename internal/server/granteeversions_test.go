package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

func TestWriterSavesAVersionBeforeARestore(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		x.create("fs", "hers/files", "alice")
		x.create("db", "hers/keys", "alice")
		type request = atollv1.CreateVersionRequest
		save := func(name string, change func(*request)) error {
			q := &request{Media: []string{name}, Properties: map[string]string{medium.PropBeforeRestore: "true"}}
			if change != nil {
				change(q)
			}
			return errorOf(x.bob.Versions.CreateVersion(t.Context(), q))
		}
		x.grant("hers", "read")
		want(t, save("hers/files", nil), atoll.ErrDenied)
		x.grant("hers", "write")
		want(t, save("hers/keys", nil), atoll.ErrDenied)
		for _, change := range []func(*request){
			func(q *request) { q.Name = "mine" },
			func(q *request) { q.Protected = true },
			func(q *request) { q.Properties = nil },
			func(q *request) { q.Properties["other"] = "x" },
			func(q *request) { q.Media = append(q.Media, "hers/keys") },
		} {
			want(t, save("hers/files", change), atoll.ErrDenied)
		}
		for range 100 {
			noError(t, save("hers/files", nil))
		}
		want(t, save("hers/files", nil), atoll.ErrDenied)
	})
}
