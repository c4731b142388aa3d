package service

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// access is who may make a call. Administrators may make all.
type access int

const (
	admins  access = iota // Only administrators may call.
	owner                 // The owner of the named media may call.
	writers               // So may users with a write grant for them.
	readers               // So may users with any grant for them.
	users                 // Every user may call, and Conceal filters the response.
	anyone                // The call needs no login.
)

// rpc says what one procedure of the API needs.
type rpc struct {
	procedure string
	locks     lockEffect // docs/reference/locks.md gives the reasons.
	destroys  lossFunc
	who       access
	// viewers opens the call to viewers, who may make no other. It must show no data and no secret.
	viewers bool
	// medium is the request's field with the medium's name, or a list of names.
	medium protoreflect.Name
	// rule, if set, is a further condition for users who are no administrators.
	rule func(rights, context.Context, any) error
	// primary, if set, makes the call run at the primary of the medium that it returns
	// for the name. It also refuses what is not worth forwarding.
	primary func(ctx context.Context, name string, request any) (catalog.Medium, error)
	// anywhere, if set, reports whether any server may answer when the primary does not.
	anywhere func(request any) bool
}

// allRPCs has a row for each procedure. Authorize, LossOf and route.AtPrimary go by it; a call
// without a row is refused, also to root.
func allRPCs(f *finder, cluster *clusterService, trash *trashService, volumes *volumeService, versions *versionService, remotes *remoteService, buckets *s3Service) []rpc {
	return []rpc{
		{procedure: rpcs.ClusterServiceGetStatusProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceListNodesProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceDiagnoseProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceParseQuantityProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceJoinProcedure, locks: harmless, destroys: nothing, who: anyone}, // It carries a token of its own.
		{procedure: rpcs.ClusterServiceSetNodeProcedure, locks: atServer, destroys: asStated, who: admins},
		{procedure: rpcs.ClusterServiceListLossesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceAdoptSegmentsProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceDiscardSegmentsProcedure, locks: atServer, destroys: asStated, who: admins},
		{procedure: rpcs.ClusterServiceAddDiskProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceListReplacementWarningsProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceGetConfigProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceSetConfigProcedure, locks: atServer, destroys: loses(cluster.capLoss), who: admins},
		{procedure: rpcs.ClusterServiceCreateTokenProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceFinalizeUpgradeProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.ClusterServiceResumeDeletionProcedure, locks: harmless, destroys: asStated, who: admins},

		{procedure: rpcs.HostServiceDrainHostProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.HostServiceStartMaintenanceProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.HostServiceEndMaintenanceProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.HostServiceHandOverMediaProcedure, locks: harmless, destroys: nothing, who: admins},

		{procedure: rpcs.MemberServiceListControllersProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceAddControllerProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceRemoveControllerProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceTakeOfficeProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceLeaveOfficeProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceRenewCertificateProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceListCertificatesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceRevokeCertificateProcedure, locks: atServer, destroys: nothing, who: users, rule: rule(rights.revokeCertificate)},
		{procedure: rpcs.MemberServiceReplaceAuthorityProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceShareAuthorityProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceListTokensProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceRevokeTokenProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceBackupClusterProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.MemberServiceListEventsProcedure, locks: harmless, destroys: nothing, who: admins, viewers: true},
		{procedure: rpcs.MemberServiceGetLoadProcedure, locks: harmless, destroys: nothing, who: admins, viewers: true},

		{procedure: rpcs.VolumeServiceCreateVolumeProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.createVolume)},
		{procedure: rpcs.VolumeServiceListVolumesProcedure, locks: harmless, destroys: nothing, who: users},
		{procedure: rpcs.VolumeServiceGetVolumeProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: find(f.findWorkingState), anywhere: unlessOpening},
		{procedure: rpcs.VolumeServiceCountMediaProcedure, locks: harmless, destroys: nothing, who: users}, // It skips other users' media.
		{procedure: rpcs.VolumeServiceResizeVolumeProcedure, locks: harmless, destroys: loses(volumes.resizeLoss), who: owner, medium: "name", primary: find(f.findToResize)},
		{procedure: rpcs.VolumeServiceDeleteVolumeProcedure, locks: refused, destroys: asStated, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.VolumeServiceCheckVolumeProcedure, locks: harmless, destroys: nothing, who: users, medium: "name", rule: rule(rights.checkVolume), primary: find(f.findToCheck)},
		{procedure: rpcs.VolumeServiceSetSettingsProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", primary: find(f.findForSettings)},
		{procedure: rpcs.VolumeServiceSetRedundancyProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", primary: find(f.findForRedundancy)},
		{procedure: rpcs.VolumeServiceEstimateCompressionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.VolumeServiceRecoverVolumeProcedure, locks: atServer, destroys: asStated, who: admins, medium: "name"},
		{procedure: rpcs.VolumeServiceSalvageVolumeProcedure, locks: atServer, destroys: asStated, who: admins, medium: "name", primary: f.findMedium},
		{procedure: rpcs.VolumeServiceMoveVolumeProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: find(f.findToMove)},
		{procedure: rpcs.VolumeServiceAttachVolumeProcedure, locks: harmless, destroys: asStated, who: writers, medium: "name", primary: f.findVolume},
		{procedure: rpcs.VolumeServiceFenceVolumeProcedure, locks: harmless, destroys: asStated, who: writers, medium: "name", primary: f.findVolume},
		{procedure: rpcs.VolumeServiceFreezeVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It waits, so it relays itself (freeze.go).
		{procedure: rpcs.VolumeServiceThawVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.VolumeServiceWatchFreezeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It relays itself, as FreezeVolume does.
		{procedure: rpcs.VolumeServiceFailWritersProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.VolumeServiceLogRecordProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: f.findMedium},

		{procedure: rpcs.VersionServiceCreateVersionProcedure, locks: harmless, destroys: nothing, who: writers, medium: "media", rule: rule(rights.createVersion)}, // It may involve several primaries (manage/groups.go).
		{procedure: rpcs.VersionServiceHoldGroupProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.VersionServiceSettleGroupProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.VersionServiceListVersionsProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: find(f.findWithVersions)},
		{procedure: rpcs.VersionServiceUpdateVersionProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", rule: rule(rights.updateVersion), primary: find(f.findToUpdateVersion)},
		{procedure: rpcs.VersionServiceDeleteVersionProcedure, locks: refused, destroys: loses(versions.referencesLoss), who: owner, medium: "name", primary: find(f.findToDeleteVersion)},
		{procedure: rpcs.VersionServiceReleaseVersionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMediumOrVersion},
		{procedure: rpcs.VersionServiceRestoreVersionProcedure, locks: harmless, destroys: loses(versions.restoreLoss), who: owner, medium: "name", primary: f.findVersion},
		{procedure: rpcs.VersionServiceCloneVersionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "source", rule: rule(rights.cloneVersion), primary: find(f.findToClone)},
		{procedure: rpcs.VersionServiceFlattenProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.VersionServiceListChildrenProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name"},
		{procedure: rpcs.VersionServiceDiffProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name"}, // It relays its stream itself.
		{procedure: rpcs.VersionServiceSetScheduleProcedure, locks: harmless, destroys: loses(versions.scheduleLoss), who: owner, medium: "name", rule: rule(rights.setSchedule)},
		{procedure: rpcs.VersionServiceBeginImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "name", primary: find(f.findToImport)},
		{procedure: rpcs.VersionServiceCommitImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "medium", primary: find(f.findToCommit)},
		{procedure: rpcs.VersionServiceAbortImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "medium", primary: f.findVolume},
		{procedure: rpcs.VersionServiceKeepImportProcedure, locks: harmless, destroys: nothing, who: owner, medium: "medium", primary: f.findVolume},

		{procedure: rpcs.NamespaceServiceMakeDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.makeDirectory)},
		{procedure: rpcs.NamespaceServiceRemoveDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.removeDirectory)},
		{procedure: rpcs.NamespaceServiceListDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.listDirectory)},
		{procedure: rpcs.NamespaceServiceGetEntryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.getEntry)},
		{procedure: rpcs.NamespaceServiceRenameProcedure, locks: harmless, destroys: asStated, who: owner, medium: "from", rule: rule(rights.rename), primary: f.findMedium},
		{procedure: rpcs.NamespaceServiceChangeOwnerProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.NamespaceServiceSetGrantProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.setGrant)},
		{procedure: rpcs.NamespaceServiceListGrantsProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.listGrants)},
		{procedure: rpcs.NamespaceServiceSetPropertiesProcedure, locks: harmless, destroys: nothing, who: owner, medium: "path"},
		{procedure: rpcs.NamespaceServiceSetLimitsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", rule: rule(rights.setLimits), primary: f.findVolume},
		{procedure: rpcs.NamespaceServiceSetQuotaProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: f.findMedium},

		{procedure: rpcs.TrashServiceMoveToTrashProcedure, locks: harmless, destroys: asStated, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.TrashServiceListTrashProcedure, locks: harmless, destroys: nothing, who: users},
		{procedure: rpcs.TrashServiceRestoreTrashProcedure, locks: harmless, destroys: loses(trash.returningAccess), who: users, medium: "path", rule: rule(rights.restoreTrash), primary: find(f.findToRestore)},
		{procedure: rpcs.TrashServicePurgeTrashProcedure, locks: refused, destroys: asStated, who: users, rule: rule(rights.purgeTrash)},

		{procedure: rpcs.UserServiceCreateUserProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.UserServiceListUsersProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.UserServiceUpdateUserProcedure, locks: harmless, destroys: nothing, who: users, viewers: true, rule: rule(rights.updateUser)},
		{procedure: rpcs.UserServiceDeleteUserProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.UserServiceAuthenticateProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.UserServiceCertifyUserProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.certifyUser)},

		{procedure: rpcs.SignOnServiceGetIdentityProviderProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.SignOnServiceSetIdentityProviderProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.SignOnServiceRemoveIdentityProviderProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.SignOnServiceEndLoginsProcedure, locks: harmless, destroys: nothing, who: users, viewers: true, rule: rule(rights.endLogins)},

		{procedure: rpcs.MirrorServiceCreateMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceListMirrorsProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceUpdateMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceSyncMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServicePromoteMirrorProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.MirrorServiceDemoteMirrorProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.MirrorServiceResyncMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceRemoveMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceShareMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceExchangeMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceReportMirrorProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.MirrorServiceStepMirrorProcedure, locks: refused, destroys: asStated, who: admins},
		{procedure: rpcs.MirrorServiceGetMirrorPagesProcedure, locks: harmless, destroys: nothing, who: admins},

		{procedure: rpcs.TaskServiceListTasksProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.TaskServiceGetTaskProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.getTask)},
		{procedure: rpcs.TaskServiceCancelTaskProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.cancelTask)},

		{procedure: rpcs.RemoteServiceAddRemoteProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceCheckRemoteProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceListRemotesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteRateProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteScrubProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceRemoveRemoteProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.RemoteServiceCopyToRemoteProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceListExpiringCopiesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteRuleProcedure, locks: harmless, destroys: loses(remotes.ruleLoss), who: admins},
		{procedure: rpcs.RemoteServiceUpdateRemoteRuleProcedure, locks: harmless, destroys: loses(remotes.rulePauseLoss), who: admins},
		{procedure: rpcs.RemoteServiceRemoveRemoteRuleProcedure, locks: harmless, destroys: loses(remotes.ruleRemovalLoss), who: admins},
		{procedure: rpcs.RemoteServiceListRemoteRulesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteScheduleProcedure, locks: harmless, destroys: loses(remotes.remoteScheduleLoss), who: admins},
		{procedure: rpcs.RemoteServiceListCopiesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceVerifyRemoteProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceRestoreFromRemoteProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServicePruneRemoteProcedure, locks: harmless, destroys: asStated, who: admins},

		{procedure: rpcs.MountServiceMountProcedure, locks: atServer, destroys: nothing, who: admins},
		{procedure: rpcs.MountServiceUnmountProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.MountServiceListMountsProcedure, locks: harmless, destroys: nothing, who: admins},

		{procedure: rpcs.InsightServiceGetHistoryProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.InsightServiceGetHistorySamplesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.InsightServiceGetCapacityProcedure, locks: harmless, destroys: nothing, who: users, viewers: true},
		{procedure: rpcs.InsightServiceGetMediumHealthProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: f.findMedium},
		{procedure: rpcs.InsightServiceGetPermissionsProcedure, locks: harmless, destroys: nothing, who: users},              // It skips other users' media.
		{procedure: rpcs.InsightServiceListClientsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It asks all servers.
		{procedure: rpcs.InsightServiceListKeysProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: f.findDatabase},
		{procedure: rpcs.InsightServiceGetKeyProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: f.findDatabase},

		{procedure: rpcs.EncryptionServiceGetEncryptionProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceRotateKeyProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceReloadKeysProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceEncryptVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMedium},

		{procedure: rpcs.S3ServiceCreateAccessKeyProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.createAccessKey)},
		{procedure: rpcs.S3ServiceListAccessKeysProcedure, locks: harmless, destroys: nothing, who: users},
		{procedure: rpcs.S3ServiceRevokeAccessKeyProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.revokeAccessKey)},
		{procedure: rpcs.S3ServiceGetBucketRulesProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"},
		{procedure: rpcs.S3ServiceListExpiringObjectsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: f.findMedium},
		{procedure: rpcs.S3ServiceSetBucketRulesProcedure, locks: harmless, destroys: loses(buckets.bucketRulesLoss), who: owner, medium: "name"},

		{procedure: rpcs.DemoServiceInjectProcedure, locks: atServer, destroys: asStated, who: admins},
		{procedure: rpcs.DemoServiceAddNodeProcedure, locks: harmless, destroys: nothing, who: admins},
	}
}

// rule and find adapt functions of one type of request to the table.
func rule[Q any](fn func(rights, context.Context, *Q) error) func(rights, context.Context, any) error {
	return func(r rights, ctx context.Context, q any) error { return fn(r, ctx, q.(*Q)) }
}

func find[Q any](fn func(context.Context, string, *Q) (catalog.Medium, error)) func(context.Context, string, any) (catalog.Medium, error) {
	return func(ctx context.Context, name string, q any) (catalog.Medium, error) {
		return fn(ctx, name, q.(*Q))
	}
}

// finder has the functions of the column primary.
type finder struct {
	cat      *catalog.Catalog
	router   *route.Router
	policies *manage.Policies
}

func (f *finder) findMedium(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	return naming.Find(ctx, f.cat, name)
}

func (f *finder) findVolume(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	return naming.FindVolume(ctx, f.cat, name)
}

func (f *finder) findMediumOrVersion(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	name, _, err := naming.SplitSpec(name)
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, f.cat, name)
}

func unlessOpening(q any) bool { return !q.(*atollv1.GetVolumeRequest).Open }

// names returns the media that a request names.
func (r *rpc) names(request any) []string {
	m := request.(proto.Message).ProtoReflect()
	field := m.Descriptor().Fields().ByName(r.medium)
	if !field.IsList() {
		return []string{m.Get(field).String()}
	}
	list := m.Get(field).List()
	names := make([]string, list.Len())
	for i := range names {
		names[i] = list.Get(i).String()
	}
	return names
}

// rpcTable has the rows by the type of their requests.
type rpcTable map[protoreflect.FullName]*rpc

// newRPCTable indexes rows. A type of request that two procedures share gets no row, since
// it would not tell them apart.
func newRPCTable(rows []rpc) rpcTable {
	byProcedure := map[string]*rpc{}
	for i := range rows {
		byProcedure[rows[i].procedure] = &rows[i]
	}
	table := rpcTable{}
	for procedure, request := range procedures() {
		row := byProcedure[procedure]
		if _, shared := table[request]; shared {
			row = nil
		}
		table[request] = row
	}
	return table
}

// procedures returns the type of request of each procedure in atoll.proto.
func procedures() map[string]protoreflect.FullName {
	all := map[string]protoreflect.FullName{}
	services := atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		s := services.Get(i)
		for j := range s.Methods().Len() {
			m := s.Methods().Get(j)
			all[fmt.Sprintf("/%s/%s", s.FullName(), m.Name())] = m.Input().FullName()
		}
	}
	return all
}

// of returns the row for a request, or ErrDenied if there is none.
func (t rpcTable) of(request any) (*rpc, error) {
	if m, ok := request.(proto.Message); ok {
		if row := t[proto.MessageName(m)]; row != nil {
			return row, nil
		}
	}
	return nil, fmt.Errorf("no permissions are declared for a %T: %w", request, atoll.ErrDenied)
}

// lossFunc returns what a request would destroy, now or through a background job, or nil. It is the column "destroys"
// of the table in rpcs.go. Access that a restore would give back counts too. A call with a loss needs a confirmation.
type lossFunc func(ctx context.Context, request any) (*api.Loss, error)

// nothing is for a call that deletes no version, copy or contents, shortens no lock, and changes no medium under a
// client that writes to it.
func nothing(context.Context, any) (*api.Loss, error) { return nil, nil }

// asStated is for a call that destroys only what its name or a field of its request asks for.
func asStated(context.Context, any) (*api.Loss, error) { return nil, nil }

// loses adapts a function of one type of request to the table.
func loses[Q any](fn func(context.Context, *Q) (*api.Loss, error)) lossFunc {
	return func(ctx context.Context, q any) (*api.Loss, error) { return fn(ctx, q.(*Q)) }
}

// LossOf implements api.Rights.
func (gate *Gate) LossOf(ctx context.Context, request any) (*api.Loss, error) {
	row, err := gate.rpcs.of(request)
	if err != nil || row.destroys == nil { // A test fails for such a row.
		return nil, err
	}
	return row.destroys(ctx, request)
}

// target finds where a call runs, for route.AtPrimary.
func (t rpcTable) target(ctx context.Context, request any) (route.Target, error) {
	row, err := t.of(request)
	if err != nil {
		return route.Target{}, err
	}
	if row.primary == nil {
		return route.Target{}, fmt.Errorf("%s is not declared to run at a primary: %w", row.procedure, atoll.ErrUnsupported)
	}
	rec, err := row.primary(ctx, row.names(request)[0], request)
	return route.Target{Medium: rec, Procedure: row.procedure, Anywhere: row.anywhere != nil && row.anywhere(request)}, err
}
