package volume

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

// lateBytes of segments that wait for a mark to be encoded are a reason for a
// checkpoint also while more is written.
const lateBytes = 256 << 20

// recode brings segments into the form that the policy asks for: those of a coded
// volume are encoded, as many together as fill a coded segment; those that are
// coded otherwise than the policy says are moved. It returns how long to rest: not at
// all while there is more to do, since Options.Background holds it down beside users.
func (v *Volume) recode(ctx context.Context) time.Duration {
	free := v.store.Room().Free
	if v.reclaim.recodeBackoff.waits(free) {
		return easyRest
	}
	did, err := v.recodeOnce(ctx)
	v.reclaim.recodeBackoff.note(err, free)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, atoll.ErrUnavailable), errors.Is(err, atoll.ErrNoSpace):
		v.log.DebugContext(ctx, "segments not encoded for want of nodes", "err", err)
		return easyRest
	case err != nil:
		v.log.WarnContext(ctx, "segments not encoded; retrying", "err", err)
	case did:
		return 0
	}
	return easyRest
}

func (v *Volume) recodeOnce(ctx context.Context) (did bool, err error) {
	if err := v.prepareClasses(ctx); err != nil {
		return false, err
	}
	if list := v.store.Miscoded(1); len(list) > 0 {
		return v.recompact(ctx, list)
	}
	list, late := v.store.Uncoded()
	quiet := late == v.reclaim.late
	v.reclaim.late = late
	if late > lateBytes || late > 0 && quiet && len(list) == 0 {
		return true, v.checkpoint(ctx)
	}
	if len(list) == 0 {
		return false, nil
	}
	if m, ok := v.store.(onMedium); ok && m.Info().Policy.Compress {
		return v.compress(ctx, m, list)
	}
	return v.recompact(ctx, list)
}

// recompact compacts those of a list that nobody else does.
func (v *Volume) recompact(ctx context.Context, list []medium.Victim) (bool, error) {
	from, done := v.reclaim.claim(list)
	defer done()
	if len(from) == 0 {
		return false, nil
	}
	_, err := v.compact(ctx, from...)
	return true, err
}

// move empties segments: into a coded one if they belong there, unless there are
// too few nodes for that and only one is to be emptied.
func (v *Volume) move(ctx context.Context, cargo []medium.Cargo) error {
	if len(cargo) == 1 && v.store.Info().Policy.Compress {
		return v.moveOrCompress(ctx, cargo[0])
	}
	if len(cargo) > 1 && v.store.Info().Policy.SealedCode().Data > 0 || v.encodes(cargo[0].Ordinal) {
		_, err := v.store.Encode(ctx, cargo)
		if !errors.Is(err, atoll.ErrUnavailable) || len(cargo) > 1 {
			return err
		}
	}
	for _, c := range cargo {
		if err := v.store.Move(ctx, c.Ordinal, c.Live); err != nil {
			return err
		}
	}
	return nil
}
