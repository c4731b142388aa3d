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

// allRPCs has a row for each procedure. Authorize and atPrimary go by it; a call
// without a row is refused, also to root.
func allRPCs() []rpc {
	return []rpc{
		{procedure: rpcs.ClusterServiceGetStatusProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceListNodesProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceDiagnoseProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceParseQuantityProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.ClusterServiceJoinProcedure, locks: harmless, who: anyone}, // It carries a token of its own.
		{procedure: rpcs.ClusterServiceSetNodeProcedure, locks: atServer, who: admins},
		{procedure: rpcs.ClusterServiceListLossesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.ClusterServiceAdoptSegmentsProcedure, locks: harmless, who: admins},
		{procedure: rpcs.ClusterServiceDiscardSegmentsProcedure, locks: atServer, who: admins},
		{procedure: rpcs.ClusterServiceAddDiskProcedure, locks: atServer, who: admins},
		{procedure: rpcs.ClusterServiceListReplacementWarningsProcedure, locks: harmless, who: admins},
		{procedure: rpcs.ClusterServiceGetConfigProcedure, locks: harmless, who: admins},
		{procedure: rpcs.ClusterServiceSetConfigProcedure, locks: atServer, who: admins},
		{procedure: rpcs.ClusterServiceCreateTokenProcedure, locks: atServer, who: admins},
		{procedure: rpcs.ClusterServiceFinalizeUpgradeProcedure, locks: harmless, who: admins},
		{procedure: rpcs.ClusterServiceResumeDeletionProcedure, locks: harmless, who: admins},

		{procedure: rpcs.HostServiceDrainHostProcedure, locks: harmless, who: admins},
		{procedure: rpcs.HostServiceStartMaintenanceProcedure, locks: harmless, who: admins},
		{procedure: rpcs.HostServiceEndMaintenanceProcedure, locks: harmless, who: admins},
		{procedure: rpcs.HostServiceHandOverMediaProcedure, locks: harmless, who: admins},

		{procedure: rpcs.MemberServiceListControllersProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceAddControllerProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceRemoveControllerProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceTakeOfficeProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceLeaveOfficeProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceRenewCertificateProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceListCertificatesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceRevokeCertificateProcedure, locks: atServer, who: users, rule: rule(rights.revokeCertificate)},
		{procedure: rpcs.MemberServiceReplaceAuthorityProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceShareAuthorityProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceListTokensProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceRevokeTokenProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MemberServiceBackupClusterProcedure, locks: atServer, who: admins},
		{procedure: rpcs.MemberServiceListEventsProcedure, locks: harmless, who: admins, viewers: true},
		{procedure: rpcs.MemberServiceGetLoadProcedure, locks: harmless, who: admins, viewers: true},

		{procedure: rpcs.VolumeServiceCreateVolumeProcedure, locks: harmless, who: users, rule: rule(rights.createVolume)},
		{procedure: rpcs.VolumeServiceListVolumesProcedure, locks: harmless, who: users},
		{procedure: rpcs.VolumeServiceGetVolumeProcedure, locks: harmless, who: readers, medium: "name", primary: find((*Backend).findWorkingState), anywhere: unlessOpening},
		{procedure: rpcs.VolumeServiceCountMediaProcedure, locks: harmless, who: users}, // It skips other users' media.
		{procedure: rpcs.VolumeServiceResizeVolumeProcedure, locks: harmless, who: owner, medium: "name", primary: find((*Backend).findToResize)},
		{procedure: rpcs.VolumeServiceDeleteVolumeProcedure, locks: refused, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceCheckVolumeProcedure, locks: harmless, who: users, medium: "name", rule: rule(rights.checkVolume), primary: find((*Backend).findToCheck)},
		{procedure: rpcs.VolumeServiceSetSettingsProcedure, locks: refused, who: owner, medium: "name", primary: find((*Backend).findForSettings)},
		{procedure: rpcs.VolumeServiceSetRedundancyProcedure, locks: refused, who: owner, medium: "name", primary: find((*Backend).findForRedundancy)},
		{procedure: rpcs.VolumeServiceEstimateCompressionProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceRecoverVolumeProcedure, locks: atServer, who: admins, medium: "name"},
		{procedure: rpcs.VolumeServiceSalvageVolumeProcedure, locks: atServer, who: admins, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceMoveVolumeProcedure, locks: harmless, who: admins, medium: "name", primary: find((*Backend).findToMove)},
		{procedure: rpcs.VolumeServiceAttachVolumeProcedure, locks: harmless, who: writers, medium: "name", primary: (*Backend).findVolume},
		{procedure: rpcs.VolumeServiceFenceVolumeProcedure, locks: harmless, who: writers, medium: "name", primary: (*Backend).findVolume},
		{procedure: rpcs.VolumeServiceFreezeVolumeProcedure, locks: harmless, who: owner, medium: "name"}, // It waits, so it relays itself (freeze.go).
		{procedure: rpcs.VolumeServiceThawVolumeProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VolumeServiceWatchFreezeProcedure, locks: harmless, who: owner, medium: "name"}, // It relays itself, as FreezeVolume does.
		{procedure: rpcs.VolumeServiceLogRecordProcedure, locks: harmless, who: admins, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.VersionServiceCreateVersionProcedure, locks: harmless, who: owner, medium: "media", rule: rule(rights.createVersion)}, // It may involve several primaries (groups.go).
		{procedure: rpcs.VersionServiceHoldGroupProcedure, locks: harmless, who: admins},
		{procedure: rpcs.VersionServiceSettleGroupProcedure, locks: harmless, who: admins},
		{procedure: rpcs.VersionServiceListVersionsProcedure, locks: harmless, who: readers, medium: "name", primary: find((*Backend).findWithVersions)},
		{procedure: rpcs.VersionServiceUpdateVersionProcedure, locks: refused, who: owner, medium: "name", primary: find((*Backend).findToUpdateVersion)},
		{procedure: rpcs.VersionServiceDeleteVersionProcedure, locks: refused, who: owner, medium: "name", primary: find((*Backend).findToDeleteVersion)},
		{procedure: rpcs.VersionServiceReleaseVersionProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMediumOrVersion},
		{procedure: rpcs.VersionServiceRestoreVersionProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findVersion},
		{procedure: rpcs.VersionServiceCloneVersionProcedure, locks: harmless, who: owner, medium: "source", rule: rule(rights.cloneVersion), primary: find((*Backend).findToClone)},
		{procedure: rpcs.VersionServiceFlattenProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.VersionServiceListChildrenProcedure, locks: harmless, who: readers, medium: "name"},
		{procedure: rpcs.VersionServiceDiffProcedure, locks: harmless, who: readers, medium: "name"}, // It relays its stream itself.
		{procedure: rpcs.VersionServiceSetScheduleProcedure, locks: harmless, who: owner, medium: "name"},
		{procedure: rpcs.VersionServiceBeginImportProcedure, locks: harmless, who: owner, medium: "name", primary: find((*Backend).findToImport)},
		{procedure: rpcs.VersionServiceCommitImportProcedure, locks: harmless, who: owner, medium: "medium", primary: find((*Backend).findToCommit)},
		{procedure: rpcs.VersionServiceAbortImportProcedure, locks: harmless, who: owner, medium: "medium", primary: (*Backend).findVolume},
		{procedure: rpcs.VersionServiceKeepImportProcedure, locks: harmless, who: owner, medium: "medium", primary: (*Backend).findVolume},

		{procedure: rpcs.NamespaceServiceMakeDirectoryProcedure, locks: harmless, who: users, rule: rule(rights.makeDirectory)},
		{procedure: rpcs.NamespaceServiceRemoveDirectoryProcedure, locks: harmless, who: users, rule: rule(rights.removeDirectory)},
		{procedure: rpcs.NamespaceServiceListDirectoryProcedure, locks: harmless, who: users, rule: rule(rights.listDirectory)},
		{procedure: rpcs.NamespaceServiceGetEntryProcedure, locks: harmless, who: users, rule: rule(rights.getEntry)},
		{procedure: rpcs.NamespaceServiceRenameProcedure, locks: harmless, who: owner, medium: "from", rule: rule(rights.rename), primary: (*Backend).findMedium},
		{procedure: rpcs.NamespaceServiceChangeOwnerProcedure, locks: harmless, who: admins},
		{procedure: rpcs.NamespaceServiceSetGrantProcedure, locks: harmless, who: users, rule: rule(rights.setGrant)},
		{procedure: rpcs.NamespaceServiceListGrantsProcedure, locks: harmless, who: users, rule: rule(rights.listGrants)},
		{procedure: rpcs.NamespaceServiceSetPropertiesProcedure, locks: harmless, who: owner, medium: "path"},
		{procedure: rpcs.NamespaceServiceSetLimitsProcedure, locks: harmless, who: owner, medium: "name", rule: rule(rights.setLimits), primary: (*Backend).findVolume},
		{procedure: rpcs.NamespaceServiceSetQuotaProcedure, locks: harmless, who: admins, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.TrashServiceMoveToTrashProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.TrashServiceListTrashProcedure, locks: harmless, who: users},
		{procedure: rpcs.TrashServiceRestoreTrashProcedure, locks: harmless, who: users, medium: "path", rule: rule(rights.restoreTrash), primary: find((*Backend).findToRestore)},
		{procedure: rpcs.TrashServicePurgeTrashProcedure, locks: refused, who: users, rule: rule(rights.purgeTrash)},

		{procedure: rpcs.UserServiceCreateUserProcedure, locks: harmless, who: admins},
		{procedure: rpcs.UserServiceListUsersProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.UserServiceUpdateUserProcedure, locks: harmless, who: users, viewers: true, rule: rule(rights.updateUser)},
		{procedure: rpcs.UserServiceDeleteUserProcedure, locks: harmless, who: admins},
		{procedure: rpcs.UserServiceAuthenticateProcedure, locks: harmless, who: admins},
		{procedure: rpcs.UserServiceCertifyUserProcedure, locks: harmless, who: users, rule: rule(rights.certifyUser)},

		{procedure: rpcs.SignOnServiceGetIdentityProviderProcedure, locks: harmless, who: admins},
		{procedure: rpcs.SignOnServiceSetIdentityProviderProcedure, locks: harmless, who: admins},
		{procedure: rpcs.SignOnServiceRemoveIdentityProviderProcedure, locks: harmless, who: admins},
		{procedure: rpcs.SignOnServiceEndLoginsProcedure, locks: harmless, who: users, viewers: true, rule: rule(rights.endLogins)},

		{procedure: rpcs.MirrorServiceCreateMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceListMirrorsProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceUpdateMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceSyncMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServicePromoteMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceDemoteMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceResyncMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceRemoveMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceShareMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceExchangeMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceReportMirrorProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MirrorServiceStepMirrorProcedure, locks: refused, who: admins},
		{procedure: rpcs.MirrorServiceGetMirrorPagesProcedure, locks: harmless, who: admins},

		{procedure: rpcs.TaskServiceListTasksProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.TaskServiceGetTaskProcedure, locks: harmless, who: users, rule: rule(rights.getTask)},
		{procedure: rpcs.TaskServiceCancelTaskProcedure, locks: harmless, who: users, rule: rule(rights.cancelTask)},

		{procedure: rpcs.RemoteServiceAddRemoteProcedure, locks: atServer, who: admins},
		{procedure: rpcs.RemoteServiceCheckRemoteProcedure, locks: atServer, who: admins},
		{procedure: rpcs.RemoteServiceListRemotesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteRateProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteScrubProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceRemoveRemoteProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceCopyToRemoteProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceListExpiringCopiesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteRuleProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceUpdateRemoteRuleProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceRemoveRemoteRuleProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceListRemoteRulesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceSetRemoteScheduleProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceListCopiesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceVerifyRemoteProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServiceRestoreFromRemoteProcedure, locks: harmless, who: admins},
		{procedure: rpcs.RemoteServicePruneRemoteProcedure, locks: harmless, who: admins},

		{procedure: rpcs.MountServiceMountProcedure, locks: atServer, who: admins},
		{procedure: rpcs.MountServiceUnmountProcedure, locks: harmless, who: admins},
		{procedure: rpcs.MountServiceListMountsProcedure, locks: harmless, who: admins},

		{procedure: rpcs.InsightServiceGetHistoryProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.InsightServiceGetHistorySamplesProcedure, locks: harmless, who: admins},
		{procedure: rpcs.InsightServiceGetCapacityProcedure, locks: harmless, who: users, viewers: true},
		{procedure: rpcs.InsightServiceGetMediumHealthProcedure, locks: harmless, who: readers, medium: "name", primary: (*Backend).findMedium},
		{procedure: rpcs.InsightServiceGetPermissionsProcedure, locks: harmless, who: users},              // It skips other users' media.
		{procedure: rpcs.InsightServiceListClientsProcedure, locks: harmless, who: owner, medium: "name"}, // It asks all servers.
		{procedure: rpcs.InsightServiceListKeysProcedure, locks: harmless, who: readers, medium: "name", primary: (*Backend).findDatabase},
		{procedure: rpcs.InsightServiceGetKeyProcedure, locks: harmless, who: readers, medium: "name", primary: (*Backend).findDatabase},

		{procedure: rpcs.EncryptionServiceGetEncryptionProcedure, locks: harmless, who: admins},
		{procedure: rpcs.EncryptionServiceRotateKeyProcedure, locks: harmless, who: admins},
		{procedure: rpcs.EncryptionServiceReloadKeysProcedure, locks: harmless, who: admins},
		{procedure: rpcs.EncryptionServiceEncryptVolumeProcedure, locks: harmless, who: owner, medium: "name", primary: (*Backend).findMedium},

		{procedure: rpcs.S3ServiceCreateAccessKeyProcedure, locks: harmless, who: users, rule: rule(rights.createAccessKey)},
		{procedure: rpcs.S3ServiceListAccessKeysProcedure, locks: harmless, who: users},
		{procedure: rpcs.S3ServiceRevokeAccessKeyProcedure, locks: harmless, who: users, rule: rule(rights.revokeAccessKey)},
		{procedure: rpcs.S3ServiceGetBucketRulesProcedure, locks: harmless, who: owner, medium: "name"},
		{procedure: rpcs.S3ServiceSetBucketRulesProcedure, locks: harmless, who: owner, medium: "name"},

		{procedure: rpcs.DemoServiceInjectProcedure, locks: atServer, who: admins},
		{procedure: rpcs.DemoServiceAddNodeProcedure, locks: harmless, who: admins},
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
