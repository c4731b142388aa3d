package service

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/health"
)

// clusterService serves ClusterService.
type clusterService struct {
	cat        *catalog.Catalog
	media      *mediaset.Set
	router     *route.Router
	policies   *manage.Policies
	versions   *manage.Versions
	describer  *describer
	disks      *disks.Set
	monitor    *health.Monitor
	membership *member.Membership
	keys       *crypt.Keyring
	keySource  crypt.Source
	redis      RedisGateway
	s3Addr     func() string
	advertised func(addr string) string
	settings   func() []*atollv1.Setting
	session    func() *catalog.Session
	note       func(context.Context, catalog.Event)
	log        *slog.Logger
	isNode     bool
	isDemo     bool
	repairFrom time.Duration
	version    string
}

// demoService breaks and adds nodes.
type demoService struct {
	disks *disks.Set
}

func (svc *demoService) Inject(ctx context.Context, r *atollv1.InjectRequest) (*atollv1.InjectResponse, error) {
	text, err := svc.disks.Inject(ctx, atoll.NodeID(r.Node), r.Fault, r.Delay.AsDuration())
	return &atollv1.InjectResponse{Message: text}, err
}

func (svc *demoService) AddNode(ctx context.Context, _ *atollv1.AddNodeRequest) (*atollv1.AddNodeResponse, error) {
	node, path, err := svc.disks.AddDemo(ctx)
	return &atollv1.AddNodeResponse{Node: uint32(node), Path: path}, err
}

func (svc *clusterService) FinalizeUpgrade(ctx context.Context, r *atollv1.FinalizeUpgradeRequest) (*atollv1.FinalizeUpgradeResponse, error) {
	u, err := svc.cat.Finalize(ctx, r.DryRun)
	if len(u.Older) > 0 {
		return nil, api.WithHint(err, u.Advice())
	}
	if err != nil {
		return nil, err
	}
	if u.Due() && !r.DryRun {
		svc.log.Info("format level raised; older releases can no longer be used", "level", u.To)
	}
	return &atollv1.FinalizeUpgradeResponse{PreviousLevel: int32(u.From), Level: int32(u.To)}, nil
}

func (svc *clusterService) Join(ctx context.Context, r *atollv1.JoinRequest) (*atollv1.JoinResponse, error) {
	return svc.membership.Join(ctx, r)
}

func (svc *clusterService) CreateToken(ctx context.Context, r *atollv1.CreateTokenRequest) (*atollv1.CreateTokenResponse, error) {
	token, expires, err := svc.membership.CreateToken(ctx, r.Ttl.AsDuration())
	return &atollv1.CreateTokenResponse{Token: token, Expires: timestamppb.New(expires)}, err
}

func (svc *clusterService) Diagnose(ctx context.Context, _ *atollv1.DiagnoseRequest) (*atollv1.DiagnoseResponse, error) {
	findings, err := svc.monitor.Diagnose(ctx)
	return &atollv1.DiagnoseResponse{Findings: findings}, err
}

// ParseQuantity spares clients, such as the console, a parser of their own.
func (*clusterService) ParseQuantity(_ context.Context, r *atollv1.ParseQuantityRequest) (*atollv1.ParseQuantityResponse, error) {
	switch {
	case r.Size != "" && r.Rate+r.Duration == "":
		n, err := atoll.ParseSize(r.Size)
		if r.CurrentBytes != nil {
			n, err = atoll.ParseNewSize(r.Size, *r.CurrentBytes)
		}
		return &atollv1.ParseQuantityResponse{Bytes: n, VolumeBytes: atoll.RoundUpToBlock(n)}, err
	case r.Rate != "" && r.Size+r.Duration == "":
		n, err := atoll.ParseRate(r.Rate)
		return &atollv1.ParseQuantityResponse{Bytes: n}, err
	case r.Duration != "" && r.Size+r.Rate == "":
		d, err := atoll.ParseDuration(r.Duration)
		return &atollv1.ParseQuantityResponse{Duration: durationpb.New(d)}, err
	}
	return nil, fmt.Errorf("want one size, rate or duration, such as 10G, 50M/s or 1d12h: %w", atoll.ErrInvalid)
}
