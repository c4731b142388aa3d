package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Who may make which call. Each request is about things of alice, whom the first
// column is about; the second is about bob.
func TestRights(t *testing.T) {
	virtualtest.Run(t, testRights)
}

func testRights(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	id := people(t, s)
	b, yes, text := s.control, true, "x"
	key, err := b.S3.CreateAccessKey(t.Context(), &atollv1.CreateAccessKeyRequest{User: "alice"})
	if err != nil {
		t.Fatal(err)
	}
	cases := []struct {
		owner, other bool
		request      proto.Message
	}{
		{true, true, &atollv1.GetStatusRequest{}},
		{true, true, &atollv1.ListNodesRequest{}},
		{true, true, &atollv1.DiagnoseRequest{}},
		{true, true, &atollv1.JoinRequest{}},
		{true, true, &atollv1.ListVolumesRequest{}},
		{true, true, &atollv1.CountMediaRequest{}},
		{true, true, &atollv1.ListTrashRequest{}},
		{true, true, &atollv1.ListUsersRequest{}},
		{true, true, &atollv1.ListTasksRequest{}},
		{true, true, &atollv1.ListAccessKeysRequest{}},
		{true, true, &atollv1.CreateAccessKeyRequest{}},
		{true, false, &atollv1.CreateAccessKeyRequest{User: "alice"}},
		{false, false, &atollv1.CreateAccessKeyRequest{User: "root"}},
		{true, false, &atollv1.RevokeAccessKeyRequest{Id: key.Key.Id}},
		{false, false, &atollv1.GetConfigRequest{}},
		{false, false, &atollv1.CreateTokenRequest{}},
		{false, false, &atollv1.SetNodeRequest{Id: 1, State: "draining"}},
		{false, false, &atollv1.InjectRequest{}},
		{false, false, &atollv1.AddNodeRequest{}},
		{true, true, &atollv1.CreateVolumeRequest{Name: "new"}},
		{true, false, &atollv1.CreateVolumeRequest{Name: "hers/new"}},
		{true, false, &atollv1.CreateVolumeRequest{Name: "hers/deep/down/new"}},
		{true, false, &atollv1.CreateVolumeRequest{Name: "new", Owner: "alice"}},
		{false, false, &atollv1.CreateVolumeRequest{Name: "new", Owner: "root"}},
		{true, false, &atollv1.GetVolumeRequest{Name: "disk"}},
		{true, true, &atollv1.GetVolumeRequest{Name: "none"}}, // the call says what is missing
		{true, false, &atollv1.ResizeVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.SetRedundancyRequest{Name: "disk"}},
		{true, false, &atollv1.SetSettingsRequest{Name: "disk"}},
		{true, false, &atollv1.DeleteVolumeRequest{Name: "hers/disk"}},
		{true, false, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true}},
		{true, false, &atollv1.CheckVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.CheckVolumeRequest{Id: id}},
		{true, false, &atollv1.EstimateCompressionRequest{Name: "disk"}},
		{true, false, &atollv1.CreateVersionRequest{Media: []string{"disk"}}},
		{true, false, &atollv1.CreateVersionRequest{Media: []string{"none", "hers/disk"}}},
		{true, false, &atollv1.ListVersionsRequest{Name: "disk"}},
		{true, false, &atollv1.UpdateVersionRequest{Name: "disk@1"}},
		{true, false, &atollv1.DeleteVersionRequest{Name: "disk@1"}},
		{true, false, &atollv1.DeleteVersionRequest{Name: "disk", All: true}},
		{true, false, &atollv1.ReleaseVersionRequest{Name: "disk@1"}},
		{true, false, &atollv1.RestoreVersionRequest{Name: "disk@1"}},
		{true, false, &atollv1.CloneVersionRequest{Source: "disk@1", Name: "new"}},
		{true, false, &atollv1.CloneVersionRequest{Source: "disk", Name: "hers/new"}},
		{false, false, &atollv1.CloneVersionRequest{Source: "disk", Name: "new", Owner: "root"}},
		{true, false, &atollv1.FlattenRequest{Name: "disk"}},
		{true, false, &atollv1.EncryptVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.ListChildrenRequest{Name: "disk@1"}},
		{true, false, &atollv1.DiffRequest{Name: "disk@1"}},
		{true, false, &atollv1.SetScheduleRequest{Name: "disk"}},
		{true, false, &atollv1.BeginImportRequest{Name: "disk"}},
		{true, false, &atollv1.CommitImportRequest{Medium: "disk"}},
		{true, false, &atollv1.AbortImportRequest{Medium: "disk"}},
		{true, false, &atollv1.KeepImportRequest{Medium: "disk"}},
		{true, true, &atollv1.MakeDirectoryRequest{Path: "new"}},
		{true, false, &atollv1.MakeDirectoryRequest{Path: "hers/new"}},
		{false, false, &atollv1.MakeDirectoryRequest{Path: "new", Owner: "root"}},
		{true, false, &atollv1.RemoveDirectoryRequest{Path: "hers"}},
		{true, true, &atollv1.ListDirectoryRequest{}},
		{true, false, &atollv1.ListDirectoryRequest{Path: "hers"}},
		{true, true, &atollv1.GetEntryRequest{}},
		{true, false, &atollv1.GetEntryRequest{Path: "disk"}},
		{true, false, &atollv1.GetEntryRequest{Path: "hers"}},
		{true, false, &atollv1.RenameRequest{From: "disk", To: "new"}},
		{true, false, &atollv1.RenameRequest{From: "none", To: "hers/new"}},
		{true, false, &atollv1.RenameRequest{From: "none", To: "disk", Replace: true}},
		{false, false, &atollv1.ChangeOwnerRequest{Path: "disk", Owner: "bob"}},
		{true, false, &atollv1.SetGrantRequest{Path: "disk", User: "bob"}},
		{true, false, &atollv1.SetGrantRequest{Path: "hers", User: "bob"}},
		{true, false, &atollv1.ListGrantsRequest{Path: "disk"}},
		{true, true, &atollv1.ListGrantsRequest{}},
		{true, false, &atollv1.SetPropertiesRequest{Path: "disk"}},
		{false, false, &atollv1.SetLimitsRequest{Name: "disk"}},
		{false, false, &atollv1.SetQuotaRequest{Name: "disk"}},
		{true, false, &atollv1.MoveToTrashRequest{Name: "disk"}},
		{true, true, &atollv1.RestoreTrashRequest{Path: "old"}}, // each the own one
		{true, false, &atollv1.RestoreTrashRequest{Id: id}},
		{true, false, &atollv1.RestoreTrashRequest{Path: "old", NewPath: "hers/back"}},
		{true, false, &atollv1.PurgeTrashRequest{Id: id}},
		{false, false, &atollv1.PurgeTrashRequest{All: true}},
		{false, false, &atollv1.CreateUserRequest{Name: "eve"}},
		{false, false, &atollv1.DeleteUserRequest{Name: "alice"}},
		{true, false, &atollv1.UpdateUserRequest{Name: "alice", Password: &text}},
		{false, false, &atollv1.UpdateUserRequest{Name: "alice", Admin: &yes}},
		{false, false, &atollv1.UpdateUserRequest{Name: "alice", Strict: &yes}},
		{false, false, &atollv1.AuthenticateRequest{Name: "alice"}},
		{true, false, &atollv1.CertifyUserRequest{Name: "alice"}},
		{true, false, &atollv1.EndLoginsRequest{User: "alice"}},
		{false, false, &atollv1.GetIdentityProviderRequest{}},
		{false, false, &atollv1.SetIdentityProviderRequest{}},
		{false, false, &atollv1.RemoveIdentityProviderRequest{}},
		{false, false, &atollv1.AddDiskRequest{Path: "/x"}},
		{false, false, &atollv1.ListReplacementWarningsRequest{}},
		{false, false, &atollv1.SetConfigRequest{}},
		{false, false, &atollv1.ListLossesRequest{}},
		{false, false, &atollv1.AdoptSegmentsRequest{}},
		{false, false, &atollv1.DiscardSegmentsRequest{}},
		{false, false, &atollv1.FinalizeUpgradeRequest{}},
		{false, false, &atollv1.ResumeDeletionRequest{}},
		{false, false, &atollv1.LogRecordRequest{}},
		{false, false, &atollv1.DrainHostRequest{}},
		{false, false, &atollv1.StartMaintenanceRequest{}},
		{false, false, &atollv1.EndMaintenanceRequest{}},
		{false, false, &atollv1.HandOverMediaRequest{}},
		{false, false, &atollv1.ListControllersRequest{}},
		{false, false, &atollv1.AddControllerRequest{Server: "a"}},
		{false, false, &atollv1.RemoveControllerRequest{Server: "a"}},
		{false, false, &atollv1.TakeOfficeRequest{}},
		{false, false, &atollv1.LeaveOfficeRequest{}},
		{false, false, &atollv1.RenewCertificateRequest{}},
		{false, false, &atollv1.ListCertificatesRequest{}},
		{true, false, &atollv1.RevokeCertificateRequest{Name: "alice"}},
		{false, false, &atollv1.RevokeCertificateRequest{Server: "host1"}},
		{false, false, &atollv1.ReplaceAuthorityRequest{}},
		{false, false, &atollv1.ShareAuthorityRequest{}},
		{false, false, &atollv1.ListTokensRequest{}},
		{false, false, &atollv1.RevokeTokenRequest{}},
		{false, false, &atollv1.BackupClusterRequest{}},
		{false, false, &atollv1.ListEventsRequest{}}, // they name what is others'
		{false, false, &atollv1.GetLoadRequest{}},
		{false, false, &atollv1.HoldGroupRequest{}},
		{false, false, &atollv1.RecoverVolumeRequest{Name: "disk"}},
		{false, false, &atollv1.SalvageVolumeRequest{Name: "disk"}},
		{false, false, &atollv1.MoveVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.AttachVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.FenceVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.FreezeVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.ThawVolumeRequest{Name: "disk"}},
		{true, false, &atollv1.WatchFreezeRequest{Name: "disk"}},
		{false, false, &atollv1.SettleGroupRequest{}},
		{false, false, &atollv1.MountRequest{Name: "disk"}}, // on the server's machine
		{false, false, &atollv1.UnmountRequest{}},
		{false, false, &atollv1.ListMountsRequest{}},
		{true, true, &atollv1.ParseQuantityRequest{}},
		{true, true, &atollv1.GetHistoryRequest{}},
		{false, false, &atollv1.GetHistorySamplesRequest{}},
		{false, false, &atollv1.GetEncryptionRequest{}},
		{false, false, &atollv1.RotateKeyRequest{}},
		{false, false, &atollv1.ReloadKeysRequest{}},
		{false, false, &atollv1.AddRemoteRequest{}},
		{false, false, &atollv1.CheckRemoteRequest{}},
		{false, false, &atollv1.ListRemotesRequest{}},
		{false, false, &atollv1.SetRemoteRateRequest{}},
		{false, false, &atollv1.SetRemoteScrubRequest{}},
		{false, false, &atollv1.RemoveRemoteRequest{}},
		{false, false, &atollv1.CopyToRemoteRequest{}},
		{false, false, &atollv1.ListExpiringCopiesRequest{}},
		{false, false, &atollv1.SetRemoteRuleRequest{}},
		{false, false, &atollv1.UpdateRemoteRuleRequest{}},
		{false, false, &atollv1.RemoveRemoteRuleRequest{}},
		{false, false, &atollv1.ListRemoteRulesRequest{}},
		{false, false, &atollv1.SetRemoteScheduleRequest{}},
		{false, false, &atollv1.ListCopiesRequest{}},
		{false, false, &atollv1.VerifyRemoteRequest{}},
		{false, false, &atollv1.RestoreFromRemoteRequest{}},
		{false, false, &atollv1.PruneRemoteRequest{}},
		{false, false, &atollv1.CreateMirrorRequest{}},
		{false, false, &atollv1.ListMirrorsRequest{}},
		{false, false, &atollv1.UpdateMirrorRequest{}},
		{false, false, &atollv1.SyncMirrorRequest{}},
		{false, false, &atollv1.PromoteMirrorRequest{}},
		{false, false, &atollv1.DemoteMirrorRequest{}},
		{false, false, &atollv1.ResyncMirrorRequest{}},
		{false, false, &atollv1.RemoveMirrorRequest{}},
		{false, false, &atollv1.ShareMirrorRequest{}},
		{false, false, &atollv1.ExchangeMirrorRequest{}},
		{false, false, &atollv1.ReportMirrorRequest{}},
		{false, false, &atollv1.GetMirrorPagesRequest{}},
		{false, false, &atollv1.StepMirrorRequest{}},
		{true, true, &atollv1.GetCapacityRequest{}},
		{true, false, &atollv1.GetMediumHealthRequest{Name: "disk"}},
		{true, true, &atollv1.GetPermissionsRequest{Names: []string{"disk"}}},
		{true, false, &atollv1.GetBucketRulesRequest{Name: "disk"}},
		{true, false, &atollv1.SetBucketRulesRequest{Name: "disk"}},
		{true, false, &atollv1.ListExpiringObjectsRequest{Name: "disk"}},
		{false, false, &atollv1.FailWritersRequest{Name: "disk"}},
		{true, false, &atollv1.ListClientsRequest{Name: "disk"}},
		{true, false, &atollv1.ListKeysRequest{Name: "disk@1"}},
		{true, false, &atollv1.GetKeyRequest{Name: "disk@1"}},
	}
	seen := map[protoreflect.FullName]bool{"atoll.v1.GetTaskRequest": true, "atoll.v1.CancelTaskRequest": true} // below
	for _, c := range cases {
		name := c.request.ProtoReflect().Descriptor().FullName()
		seen[name] = true
		for who, may := range map[string]bool{"alice": c.owner, "bob": c.other, "": strings.HasSuffix(string(name), ".JoinRequest")} {
			err := b.Gate.Authorize(t.Context(), api.Caller{Name: who}, proto.Clone(c.request))
			if may && err != nil || !may && !errors.Is(err, atoll.ErrDenied) {
				t.Errorf("%s %v for %q: %v", name.Name(), c.request, who, err)
			}
		}
	}
	// A call that is new must be thought of here.
	protoregistry.GlobalFiles.RangeFilesByPackage("atoll.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			for m, j := f.Services().Get(i).Methods(), 0; j < m.Len(); j++ {
				if in := m.Get(j).Input().FullName(); !seen[in] {
					t.Errorf("nothing says who may call %s", m.Get(j).FullName())
				}
			}
		}
		return true
	})
}

// A user's calls over TCP and over the Unix socket, from the login to what lists
// show.
func TestLogin(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testLogin)
}

func testLogin(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	people(t, s)
	ctx := t.Context()
	as := func(cred api.Credential) *api.Client {
		c, err := virtualtest.NewAPIClient(s.APIAddr(), cred, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c
	}
	status := func(c *api.Client) error {
		_, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		return err
	}
	alice := as(api.Credential{User: "alice", Password: "a", Token: s.home.Token}) // the user counts
	bob, carol := as(api.Credential{User: "bob", Password: "b"}), as(api.Credential{User: "carol", Password: "c"})
	for cred, may := range map[api.Credential]bool{
		{}: false, {Token: s.home.Token}: true, {Token: "x"}: false, {User: "alice", Password: "b", Token: s.home.Token}: false,
		{User: "alice"}: false, {User: "open"}: false, {User: "nobody", Password: "x"}: false, {User: "root"}: false, {User: "root", Password: "root_password"}: false,
		{User: "bob", Password: "b"}: true,
	} {
		if err := status(as(cred)); may && err != nil || !may && !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("credential %+v: %v", cred, err)
		}
	}
	local, err := virtualtest.NewAPIClient("unix:"+s.Socket(), api.Credential{User: "bob", Password: "b"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	for _, c := range []*api.Client{bob, local} {
		_, err := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true})
		want(t, err, atoll.ErrDenied)
		if api.Hint(err) == "" {
			t.Error("no hint")
		}
		_, err = apitest.Collect(api.Messages(c.Versions.Diff(ctx, &atollv1.DiffRequest{Name: "disk"})))
		want(t, err, atoll.ErrDenied)
	}
	v, err := bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "his/disk", SizeBytes: 1 << 20})
	if err != nil || v.Owner != "bob" {
		t.Errorf("created %v %v", v, err)
	}
	names := func(c *api.Client) (out []string) {
		l, err := c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{})
		d, err2 := c.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{})
		tr, err3 := c.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{})
		u, err4 := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
		if err := errors.Join(err, err2, err3, err4); err != nil {
			t.Fatal(err)
		}
		for _, v := range l.Volumes {
			out = append(out, v.Name)
		}
		for _, e := range d.Entries {
			out = append(out, e.Path+"/")
		}
		for _, e := range tr.Entries {
			out = append(out, e.Owner+" old")
		}
		for _, x := range u.Users {
			out = append(out, x.Name)
		}
		slices.Sort(out)
		return out
	}
	for who, want := range map[*api.Client]string{
		alice: "alice,alice old,disk,disk/,hers/,hers/disk",
		bob:   "bob,bob old,his/,his/disk",
		carol: "alice,alice old,bob,bob old,carol,disk,disk/,hers/,hers/disk,his/,his/disk,open,root",
	} {
		if got := strings.Join(names(who), ","); got != want {
			t.Errorf("sees %s, want %s", got, want)
		}
	}
	e, err := alice.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "old"})
	if err != nil || e.Owner != "alice" {
		t.Errorf("restored %v %v", e, err)
	}
	if _, err := alice.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "copy"}); err != nil {
		t.Error(err)
	}
	task, err := alice.Versions.Flatten(ctx, &atollv1.FlattenRequest{Name: "copy"})
	if err != nil {
		t.Fatal(err)
	}
	for c, kind := range map[*api.Client]error{alice: nil, carol: nil, bob: atoll.ErrDenied} {
		_, err := c.Tasks.GetTask(ctx, &atollv1.GetTaskRequest{Id: task.Id})
		want(t, err, kind)
		l, err := c.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{})
		if err != nil || (len(l.Tasks) > 0) != (kind == nil) {
			t.Errorf("tasks %v %v, want %v", l, err, kind)
		}
	}
	doctor, err := carol.Cluster.Diagnose(ctx, &atollv1.DiagnoseRequest{})
	if err != nil || slices.ContainsFunc(doctor.Findings, func(f *atollv1.Finding) bool { return strings.Contains(f.Fix, "--curve-auth strict") }) {
		t.Errorf("doctor warns of Curve's default, which trusts no other account: %v %v", doctor, err)
	}
	if _, err := carol.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk"}); err != nil {
		t.Error(err)
	}
}

// The owner of a volume does not learn the names of other users' clones of it.
func TestOthersClonesAreHidden(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testOthersClonesAreHidden)
}

func testOthersClonesAreHidden(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	b, ctx := s.control, t.Context()
	ok := succeeds(t)
	ok(b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: 1 << 20, Owner: "alice"}))
	ok(b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk"}, Name: "one"}))
	for _, user := range []string{"alice", "bob"} {
		ok(b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk@one", Name: "of-" + user, Owner: user}))
	}
	list, err := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk"})
	if err != nil || len(list.Versions) != 1 || len(list.Versions[0].Children) != 2 {
		t.Fatalf("root sees %v, %v", list, err)
	}
	if err := b.Gate.Conceal(ctx, api.Caller{Name: "alice"}, list); err != nil || !slices.Equal(list.Versions[0].Children, []string{"of-alice"}) {
		t.Errorf("alice sees %v, %v", list, err)
	}
}
