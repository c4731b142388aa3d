package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// pausedServer answers a dry run of ResumeDeletion with preview.
type pausedServer struct {
	fakeServer
	preview *atollv1.ResumeDeletionResponse
	resumed atomic.Bool
}

func (s *pausedServer) ResumeDeletion(_ context.Context, r *atollv1.ResumeDeletionRequest) (*atollv1.ResumeDeletionResponse, error) {
	s.resumed.Store(!r.DryRun)
	return s.preview, nil
}

func TestResumeAsksIfThereIsSomethingToReview(t *testing.T) {
	due := &atollv1.ResumeDeletionResponse{Paused: true, Due: []*atollv1.DueDeletion{{Kind: "copy", Name: "disk", Version: 3, Remote: "vault"}}}
	unchecked := &atollv1.ResumeDeletionResponse{Paused: true, Unchecked: []string{"the store"}}
	renamed := &atollv1.ResumeDeletionResponse{Paused: true, Problems: []*atollv1.Problem{{Code: "name-conflict", Text: "app-found-1"}}}
	plain := &atollv1.ResumeDeletionResponse{Paused: true, Problems: []*atollv1.Problem{{Code: "deletion-paused"}, {Code: "restore-unverified"}}}
	users := &atollv1.ResumeDeletionResponse{Paused: true, AccessPaused: true, Access: []string{"user ann exists"}}
	nobody := &atollv1.ResumeDeletionResponse{Paused: true, AccessPaused: true, Problems: []*atollv1.Problem{{Code: "access-paused"}}}
	for _, c := range []struct {
		preview *atollv1.ResumeDeletionResponse
		flags   string
		code    int
		resumes bool
		text    string
	}{
		{due, "", 2, false, "will delete the copy disk@3"},
		{due, "-n -y", 0, false, "would delete the copy disk@3"},
		{due, "-y", 0, true, "deletion resumed"},
		{unchecked, "", 2, false, "cannot check the store"},
		{renamed, "", 2, false, "app-found-1"},
		{users, "", 2, false, "user ann exists"},
		{users, "--access-only", 2, false, "user ann exists"},
		{users, "--access-only -y", 0, true, "access resumed"},
		{nobody, "", 0, true, "access and deletion resumed"},
		{due, "--access-only -y", 0, false, "access is not paused"}, // Release 0.5.0 would ignore the field, and delete.
		{plain, "", 0, true, "nothing is due"},
		{&atollv1.ResumeDeletionResponse{}, "", 0, false, "not paused"},
	} {
		s := &pausedServer{preview: c.preview}
		serveFake(t, s)
		var out strings.Builder
		app := &App{}
		app.App = client.App{In: strings.NewReader(""), Out: &out, Err: &out}
		root := New(app, "test")
		root.AddCommand(app.ClusterCommand(nil, nil))
		code := Run(t.Context(), app, root, strings.Fields("cluster resume "+c.flags))
		if code != c.code || s.resumed.Load() != c.resumes || !strings.Contains(out.String(), c.text) {
			t.Errorf("%v, %q: exit code %d, resumed %v:\n%s", c.preview, c.flags, code, s.resumed.Load(), out.String())
		}
	}
}
