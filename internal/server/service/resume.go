package service

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/storage/controller"
)

const (
	// maxDue bounds the entries of a dry run of ResumeDeletion.
	maxDue = 1000
	// dueLimit bounds the time that a dry run spends on each store, and on the versions of all media.
	dueLimit = time.Minute
)

func (svc *clusterService) ResumeDeletion(ctx context.Context, r *atollv1.ResumeDeletionRequest) (*atollv1.ResumeDeletionResponse, error) {
	st := svc.cat.State()
	if err := st.Reconciled(); err != nil {
		return nil, api.WithHint(err, `start the servers of all nodes; "atoll node ls" lists them`)
	}
	out := &atollv1.ResumeDeletionResponse{
		Paused: st.DeletionPaused(), AccessPaused: st.AccessPause != nil, Problems: health.ProblemMessages(controller.RecoveryProblems(st)),
	}
	if !r.DryRun {
		err := svc.cat.ResumeAccess(ctx)
		if err == nil && out.AccessPaused {
			svc.note(ctx, catalog.Event{Kind: "security", Text: "restored users, keys and grants confirmed"})
			outlastS3Caches(ctx)
		}
		if err != nil || r.AccessOnly {
			return out, err
		}
		return out, svc.cat.ResumeDeletion(ctx)
	}
	var err error
	if out.AccessPaused {
		out.Access, err = svc.describeAccess(ctx)
	}
	if err != nil || !out.Paused || r.AccessOnly {
		return out, err
	}
	for _, list := range []func(context.Context, *dueList) error{svc.dueTrash, svc.dueBuckets, svc.dueCopies, svc.dueVersions} {
		if err := list(ctx, &dueList{out}); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// dueList fills in the response of a dry run.
type dueList struct {
	out *atollv1.ResumeDeletionResponse
}

func (l *dueList) add(d *atollv1.DueDeletion) {
	if len(l.out.Due) < maxDue {
		l.out.Due = append(l.out.Due, d)
	} else {
		l.out.Omitted++
	}
}

func (l *dueList) unchecked(what string, err error) {
	if len(l.out.Unchecked) < maxFindings {
		l.out.Unchecked = append(l.out.Unchecked, fmt.Sprintf("%s: %.300v", what, err))
	}
}

func (svc *clusterService) dueTrash(ctx context.Context, l *dueList) error {
	trashed, err := svc.cat.Trashed(ctx, 0, 0)
	reading := svc.cat.Clock().Read()
	for _, m := range trashed {
		if !m.Trash.Protected && reading.Passed(m.Trash.Removed, m.Trash.Expires) {
			l.add(&atollv1.DueDeletion{Kind: "trash", Name: m.Name, Time: timestamppb.New(m.Trash.Removed)})
		}
	}
	return err
}

// dueBuckets lists the buckets with lifecycle rules. To find their expired objects would take a walk through each.
func (svc *clusterService) dueBuckets(ctx context.Context, l *dueList) error {
	return svc.cat.EachMedium(ctx, catalog.KindFS, func(m catalog.Medium) {
		if settings.HasLifecycle(m) && !mediaset.Mirrored(m) {
			l.add(&atollv1.DueDeletion{Kind: "bucket", Name: m.Name})
		}
	})
}

func (svc *clusterService) dueCopies(ctx context.Context, l *dueList) error {
	st := svc.cat.State()
	for _, name := range slices.Sorted(maps.Keys(st.Remotes)) {
		if !st.Remotes[name].IsStore() {
			continue
		}
		if err := svc.dueCopiesAt(ctx, l, name); err != nil {
			l.unchecked(fmt.Sprintf("the copies at %q", name), err)
		}
	}
	return ctx.Err()
}

func (svc *clusterService) dueCopiesAt(ctx context.Context, l *dueList, remote string) error {
	ctx, cancel := context.WithTimeout(ctx, dueLimit)
	defer cancel()
	list, err := listStore(ctx, svc.cat, remote)
	if err != nil {
		return err
	}
	copies, err := list.Expired(ctx, svc.cat)
	for _, c := range copies {
		m := copyMessage(c)
		l.add(&atollv1.DueDeletion{Kind: "copy", Name: m.Name, Version: m.Version, Remote: remote, Time: m.Time})
	}
	return err
}

func (svc *clusterService) dueVersions(ctx context.Context, l *dueList) error {
	schedules, err := svc.cat.Schedules(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, dueLimit)
	defer cancel()
	for i, s := range schedules {
		if ctx.Err() != nil {
			l.unchecked(fmt.Sprintf("the versions of %d more media", len(schedules)-i), atoll.ErrTimeout)
			break
		}
		if name, err := svc.dueVersionsOf(ctx, l, s); err != nil && !errors.Is(err, atoll.ErrNotExist) {
			l.unchecked(fmt.Sprintf("the versions of %q", name), err)
		}
	}
	return nil
}

// dueVersionsOf adds the versions that one schedule does not keep, and returns its medium's name or ID.
func (svc *clusterService) dueVersionsOf(ctx context.Context, l *dueList, s catalog.Schedule) (name string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	m, err := svc.cat.Medium(ctx, s.Medium)
	if err != nil || m.State != catalog.MediumLive || mediaset.Receiving(m) {
		return s.Medium.String(), err
	}
	rules, err := settings.ParseSchedule(s.Spec)
	if err != nil {
		return m.Name, err
	}
	versions, err := maintenance.ExpiredVersions(ctx, svc.cat, svc.versions, m, rules, svc.cat.Clock().Now())
	for _, v := range slices.Backward(versions) {
		l.add(&atollv1.DueDeletion{Kind: "version", Name: m.Name, Version: v.Number, Time: v.Time})
	}
	return m.Name, err
}
