package s3_test

import (
	"context"
	"path/filepath"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// trial is a call with valid arguments. Its kind is that of the media that it takes, or "" for all.
type trial struct {
	call, kind string
	make       func() error
}

// trialsOn returns the calls that the console makes about a medium, which has the versions kept and spare.
// They leave it as it was, apart from its versions.
func trialsOn(ctx context.Context, c *api.Client, name, spare string) []trial {
	errorOf, kept, memo := clienttest.ErrorOf, name+"@kept", "note"
	return []trial{
		{"ChangeOwner", "", func() error {
			return errorOf(c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: name, Owner: "alice"}))
		}},
		{"CloneVersion", "", func() error {
			return errorOf(c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: kept, Name: name + "-" + spare}))
		}},
		{"CreateVersion", "", func() error {
			return errorOf(c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}}))
		}},
		{"DeleteVersion", "", func() error {
			return errorOf(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: name + "@" + spare}))
		}},
		{"GetBucketRules", "fs", func() error { return errorOf(c.S3.GetBucketRules(ctx, &atollv1.GetBucketRulesRequest{Name: name})) }},
		{"ListClients", "", func() error { return errorOf(c.Insight.ListClients(ctx, &atollv1.ListClientsRequest{Name: name})) }},
		{"ReleaseVersion", "", func() error {
			return errorOf(c.Versions.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: kept}))
		}},
		{"Rename", "", func() error {
			if _, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: name, To: "other"}); err != nil {
				return err
			}
			return errorOf(c.Names.Rename(ctx, &atollv1.RenameRequest{From: "other", To: name}))
		}},
		{"ResizeVolume", "volume", func() error {
			return errorOf(c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: name, SizeBytes: 2 << 20}))
		}},
		{"RestoreVersion", "", func() error {
			return errorOf(c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: kept, Backup: true}))
		}},
		{"SetBucketRules", "fs", func() error {
			rules, _ := c.S3.GetBucketRules(ctx, &atollv1.GetBucketRulesRequest{Name: name}) // Whoever is refused here is refused below too.
			return errorOf(c.S3.SetBucketRules(ctx, &atollv1.SetBucketRulesRequest{Name: name, Part: "cors", Text: corsOf("*", "GET"), Revision: rules.GetCors().GetRevision()}))
		}},
		{"SetGrant", "", func() error {
			return errorOf(c.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: name, User: "bob", Access: "read"}))
		}},
		{"SetLimits", "volume", func() error {
			return errorOf(c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: name, Limits: &atollv1.Limits{}}))
		}},
		{"SetProperties", "", func() error {
			return errorOf(c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: name, Properties: map[string]string{"colour": "blue"}}))
		}},
		{"SetQuota", "", func() error {
			return errorOf(c.Names.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: name, Bytes: 1 << 30}))
		}},
		{"SetRedundancy", "", func() error {
			return errorOf(c.Volumes.SetRedundancy(ctx, &atollv1.SetRedundancyRequest{Name: name, Redundancy: "replicas=1"}))
		}},
		{"SetSchedule", "", func() error {
			return errorOf(c.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: name})) // A schedule's snapshot would be in the way below.
		}},
		{"UpdateVersion", "", func() error {
			return errorOf(c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: kept, Memo: &memo}))
		}},
		{"MoveToTrash", "", func() error {
			entry, err := c.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name})
			if err != nil {
				return err
			}
			return errorOf(c.Trash.RestoreTrash(api.Confirmed(ctx), &atollv1.RestoreTrashRequest{Id: entry.Id}))
		}},
	}
}

// A call succeeds if and only if GetPermissions lists it, for each role and each state of a medium.
// It runs in real time, because a mirror reaches its source over a real socket.
func TestPermissionsPredictCalls(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	east, west, ctx, ok := startCluster(t), startCluster(t), t.Context(), clienttest.Succeeds(t)
	kinds := map[string]string{"plain": "fs", "vault": "fs", "mirrored": "fs", "disk": "volume", "mirrored-disk": "volume"}
	for name, kind := range kinds {
		switch {
		case kind == "volume":
			ok(east.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Owner: "alice"}))
		case name == "vault":
			east.lockedBucket(t, name)
		default:
			east.bucket(t, name)
		}
		for _, version := range []string{"kept", "read", "write", "alice", "root"} {
			ok(east.root.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}, Name: version}))
		}
	}
	followers := []string{"mirrored", "mirrored-disk"}
	ok(west.root.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{
		Name: "east", Address: "atoll://" + east.primary.APIAddr(), CredentialsFile: filepath.Join(filepath.Dir(east.primary.Socket()), "credential"),
	}}))
	ok(west.root.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: "shop", Remote: "east", Media: followers}))
	ok(west.root.Mirrors.SyncMirror(ctx, &atollv1.SyncMirrorRequest{Name: "shop"}))

	check := func(side string, c *cluster, names ...string) {
		for _, name := range names {
			ok(c.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: name, Owner: "alice"}))
		}
		clients := map[string]*api.Client{"alice": c.login(t, "alice", "a"), "root": c.root}
		for _, user := range []string{"read", "write"} {
			ok(c.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: user, Password: "p"}))
			for _, name := range names {
				ok(c.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: name, User: user, Access: user}))
			}
			clients[user] = c.login(t, user, "p")
		}
		for _, name := range names {
			for _, user := range []string{"read", "write", "alice", "root"} {
				for _, trial := range trialsOn(ctx, clients[user], name, user) {
					if trial.kind != "" && trial.kind != kinds[name] {
						continue
					}
					answer, err := clients[user].Insight.GetPermissions(ctx, &atollv1.GetPermissionsRequest{Names: []string{name}, Calls: []string{trial.call}})
					noError(t, err)
					listed := slices.ContainsFunc(answer.Media, func(p *atollv1.Permissions) bool { return slices.Contains(p.Calls, trial.call) })
					if err := trial.make(); listed != (err == nil) {
						t.Errorf("%s of %s in the %s by %s: listed is %v, but the call returns %v", trial.call, name, side, user, listed, err)
					}
				}
			}
		}
	}
	check("west", west, followers...)
	check("east", east, append(followers, "plain", "vault", "disk")...)
}
