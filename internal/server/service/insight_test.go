package service

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestPermissionsFollowOwnersAndGrants(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.addUsers("alice", "bob", "carol")
		r.create("disk", catalog.KindVolume, "alice")
		r.Must(r.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "disk", User: "bob", Access: accessRead}))
		q := &atollv1.GetPermissionsRequest{Names: []string{"disk", "nosuch"}, Calls: []string{"ListVersions", "DeleteVolume", "MoveVolume"}}
		for user, want := range map[string][]string{"alice": {"DeleteVolume ListVersions"}, "bob": {"ListVersions"}, "carol": nil} {
			var got []string
			for _, m := range r.Must(r.Insight.GetPermissions(api.WithCaller(ctx, api.Caller{Name: user}), q)).Media {
				got = append(got, strings.Join(m.Calls, " "))
			}
			if !slices.Equal(got, want) {
				r.Errorf("%s may call %q, want %q", user, got, want)
			}
		}
		r.Fails(atoll.ErrInvalid, "the API has no call")(r.Insight.GetPermissions(ctx, &atollv1.GetPermissionsRequest{Calls: []string{"Format"}}))
	})
}

// fakeMounts is a gateway with one client of a name, or else one that does not answer.
type fakeMounts string

func (name fakeMounts) Clients(context.Context, catalog.Medium) ([]*atollv1.Client, error) {
	if name == "" {
		return nil, atoll.ErrTimeout
	}
	return []*atollv1.Client{{Protocol: "mount", Name: string(name)}}, nil
}

func TestListOfClientsOutlastsWhatGatewaysSay(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.create("files", catalog.KindFS, catalog.Root)
		list := func(mounts fakeMounts) *atollv1.ListClientsResponse {
			r.insight.mounts = mounts
			return r.Must(r.Insight.ListClients(ctx, &atollv1.ListClientsRequest{Name: "files"}))
		}
		start := strings.Repeat("x", maxClientName-1)
		if c := list(fakeMounts(start + "é")).Clients; len(c) != 1 || c[0].Name != start+"\uFFFD" || c[0].Server != "primary" {
			r.Errorf("a name that is cut within a character gives %v", c)
		}
		if out := list(""); !slices.Equal(out.Unanswered, []string{"primary"}) {
			r.Errorf("a gateway that does not answer gives %v", out)
		}
	})
}
