package service

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/naming"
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
	primary func(b *Backend, ctx context.Context, name string, request any) (catalog.Medium, error)
	// anywhere, if set, reports whether any server may answer when the primary does not.
	anywhere func(request any) bool
}

// allRPCs has a row for each procedure. Authorize, LossOf and atPrimary go by it; a call
// without a row is refused, also to root.
func allRPCs() []rpc {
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
		{procedure: rpcs.ClusterServiceSetConfigProcedure, locks: atServer, destroys: nothing, who: admins},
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
		{procedure: rpcs.VolumeServiceGetVolumeProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: find((*Backend).findWorkingState), anywhere: unlessOpening},
		{procedure: rpcs.VolumeServiceCountMediaProcedure, locks: harmless, destroys: nothing, who: users}, // It skips other users' media.
		{procedure: rpcs.VolumeServiceResizeVolumeProcedure, locks: harmless, destroys: loses((*Backend).resizeLoss), who: owner, medium: "name", primary: find((*Backend).findToResize)},
		{procedure: rpcs.VolumeServiceDeleteVolumeProcedure, locks: refused, destroys: asStated, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceCheckVolumeProcedure, locks: harmless, destroys: nothing, who: users, medium: "name", rule: rule(rights.checkVolume), primary: find((*Backend).findToCheck)},
		{procedure: rpcs.VolumeServiceSetSettingsProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", primary: find((*Backend).findForSettings)},
		{procedure: rpcs.VolumeServiceSetRedundancyProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", primary: find((*Backend).findForRedundancy)},
		{procedure: rpcs.VolumeServiceEstimateCompressionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceRecoverVolumeProcedure, locks: atServer, destroys: asStated, who: admins, medium: "name"},
		{procedure: rpcs.VolumeServiceSalvageVolumeProcedure, locks: atServer, destroys: asStated, who: admins, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceMoveVolumeProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: find((*Backend).findToMove)},
		{procedure: rpcs.VolumeServiceAttachVolumeProcedure, locks: harmless, destroys: asStated, who: writers, medium: "name", primary: (*Backend).findVolume},
		{procedure: rpcs.VolumeServiceFenceVolumeProcedure, locks: harmless, destroys: asStated, who: writers, medium: "name", primary: (*Backend).findVolume},
		{procedure: rpcs.VolumeServiceFreezeVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It waits, so it relays itself (freeze.go).
		{procedure: rpcs.VolumeServiceThawVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceWatchFreezeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It relays itself, as FreezeVolume does.
		{procedure: rpcs.VolumeServiceFailWritersProcedure, locks: harmless, destroys: asStated, who: admins},
		{procedure: rpcs.VolumeServiceLogRecordProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.VersionServiceCreateVersionProcedure, locks: harmless, destroys: nothing, who: writers, medium: "media", rule: rule(rights.createVersion)}, // It may involve several primaries (groups.go).
		{procedure: rpcs.VersionServiceHoldGroupProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.VersionServiceSettleGroupProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.VersionServiceListVersionsProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: find((*Backend).findWithVersions)},
		{procedure: rpcs.VersionServiceUpdateVersionProcedure, locks: refused, destroys: nothing, who: owner, medium: "name", rule: rule(rights.updateVersion), primary: find((*Backend).findToUpdateVersion)},
		{procedure: rpcs.VersionServiceDeleteVersionProcedure, locks: refused, destroys: loses((*Backend).referencesLoss), who: owner, medium: "name", primary: find((*Backend).findToDeleteVersion)},
		{procedure: rpcs.VersionServiceReleaseVersionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMediumOrVersion},
		{procedure: rpcs.VersionServiceRestoreVersionProcedure, locks: harmless, destroys: loses((*Backend).restoreLoss), who: owner, medium: "name", primary: (*Backend).findVersion},
		{procedure: rpcs.VersionServiceCloneVersionProcedure, locks: harmless, destroys: nothing, who: owner, medium: "source", rule: rule(rights.cloneVersion), primary: find((*Backend).findToClone)},
		{procedure: rpcs.VersionServiceFlattenProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VersionServiceListChildrenProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name"},
		{procedure: rpcs.VersionServiceDiffProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name"}, // It relays its stream itself.
		{procedure: rpcs.VersionServiceSetScheduleProcedure, locks: harmless, destroys: loses((*Backend).scheduleLoss), who: owner, medium: "name", rule: rule(rights.setSchedule)},
		{procedure: rpcs.VersionServiceBeginImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "name", primary: find((*Backend).findToImport)},
		{procedure: rpcs.VersionServiceCommitImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "medium", primary: find((*Backend).findToCommit)},
		{procedure: rpcs.VersionServiceAbortImportProcedure, locks: harmless, destroys: asStated, who: owner, medium: "medium", primary: (*Backend).findVolume},
		{procedure: rpcs.VersionServiceKeepImportProcedure, locks: harmless, destroys: nothing, who: owner, medium: "medium", primary: (*Backend).findVolume},

		{procedure: rpcs.NamespaceServiceMakeDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.makeDirectory)},
		{procedure: rpcs.NamespaceServiceRemoveDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.removeDirectory)},
		{procedure: rpcs.NamespaceServiceListDirectoryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.listDirectory)},
		{procedure: rpcs.NamespaceServiceGetEntryProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.getEntry)},
		{procedure: rpcs.NamespaceServiceRenameProcedure, locks: harmless, destroys: asStated, who: owner, medium: "from", rule: rule(rights.rename), primary: (*Backend).findMedium},
		{procedure: rpcs.NamespaceServiceChangeOwnerProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.NamespaceServiceSetGrantProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.setGrant)},
		{procedure: rpcs.NamespaceServiceListGrantsProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.listGrants)},
		{procedure: rpcs.NamespaceServiceSetPropertiesProcedure, locks: harmless, destroys: nothing, who: owner, medium: "path"},
		{procedure: rpcs.NamespaceServiceSetLimitsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", rule: rule(rights.setLimits), primary: (*Backend).findVolume},
		{procedure: rpcs.NamespaceServiceSetQuotaProcedure, locks: harmless, destroys: nothing, who: admins, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.TrashServiceMoveToTrashProcedure, locks: harmless, destroys: asStated, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.TrashServiceListTrashProcedure, locks: harmless, destroys: nothing, who: users},
		{procedure: rpcs.TrashServiceRestoreTrashProcedure, locks: harmless, destroys: nothing, who: users, medium: "path", rule: rule(rights.restoreTrash), primary: find((*Backend).findToRestore)},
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
		{procedure: rpcs.RemoteServiceSetRemoteRuleProcedure, locks: harmless, destroys: loses((*Backend).ruleLoss), who: admins},
		{procedure: rpcs.RemoteServiceUpdateRemoteRuleProcedure, locks: harmless, destroys: loses((*Backend).rulePauseLoss), who: admins},
		{procedure: rpcs.RemoteServiceRemoveRemoteRuleProcedure, locks: harmless, destroys: loses((*Backend).ruleRemovalLoss), who: admins},
		{procedure: rpcs.RemoteServiceListRemoteRulesProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteScheduleProcedure, locks: harmless, destroys: loses((*Backend).remoteScheduleLoss), who: admins},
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
		{procedure: rpcs.InsightServiceGetMediumHealthProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.InsightServiceGetPermissionsProcedure, locks: harmless, destroys: nothing, who: users},              // It skips other users' media.
		{procedure: rpcs.InsightServiceListClientsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"}, // It asks all servers.
		{procedure: rpcs.InsightServiceListKeysProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: (*Backend).findDatabase},
		{procedure: rpcs.InsightServiceGetKeyProcedure, locks: harmless, destroys: nothing, who: readers, medium: "name", primary: (*Backend).findDatabase},

		{procedure: rpcs.EncryptionServiceGetEncryptionProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceRotateKeyProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceReloadKeysProcedure, locks: harmless, destroys: nothing, who: admins},
		{procedure: rpcs.EncryptionServiceEncryptVolumeProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.S3ServiceCreateAccessKeyProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.createAccessKey)},
		{procedure: rpcs.S3ServiceListAccessKeysProcedure, locks: harmless, destroys: nothing, who: users},
		{procedure: rpcs.S3ServiceRevokeAccessKeyProcedure, locks: harmless, destroys: nothing, who: users, rule: rule(rights.revokeAccessKey)},
		{procedure: rpcs.S3ServiceGetBucketRulesProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name"},
		{procedure: rpcs.S3ServiceListExpiringObjectsProcedure, locks: harmless, destroys: nothing, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.S3ServiceSetBucketRulesProcedure, locks: harmless, destroys: loses((*Backend).bucketRulesLoss), who: owner, medium: "name"},

		{procedure: rpcs.DemoServiceInjectProcedure, locks: atServer, destroys: asStated, who: admins},
		{procedure: rpcs.DemoServiceAddNodeProcedure, locks: harmless, destroys: nothing, who: admins},
	}
}

// rule and find adapt functions of one type of request to the table.
func rule[Q any](fn func(rights, context.Context, *Q) error) func(rights, context.Context, any) error {
	return func(r rights, ctx context.Context, q any) error { return fn(r, ctx, q.(*Q)) }
}

func find[Q any](fn func(*Backend, context.Context, string, *Q) (catalog.Medium, error)) func(*Backend, context.Context, string, any) (catalog.Medium, error) {
	return func(b *Backend, ctx context.Context, name string, q any) (catalog.Medium, error) {
		return fn(b, ctx, name, q.(*Q))
	}
}

func (b *Backend) findMedium(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	return naming.Find(ctx, b.cat, name)
}

func (b *Backend) findVolume(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	return naming.FindVolume(ctx, b.cat, name)
}

func (b *Backend) findMediumOrVersion(ctx context.Context, name string, _ any) (catalog.Medium, error) {
	name, _, err := naming.SplitSpec(name)
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, b.cat, name)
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
