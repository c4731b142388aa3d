package maintenance

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/storage/controller"
)

// Servers publish the load of their open media. The load decides which server opens a medium that has no
// primary (controller.Place), and whether a busy server hands one over. To prevent oscillation, media move
// one at a time, only after sustained overload, and with long pauses.

const (
	// The leader checks the load every ShedEvery, and acts when a server is overloaded ShedAfter times in a
	// row. After a handover it pauses for shedRest, and does not move the same medium for shedAgain.
	ShedEvery = 30 * time.Second
	ShedAfter = 3
	shedRest  = 5 * time.Minute
	shedAgain = time.Hour
)

// Shedder makes busy servers hand media over. It runs on the leader.
type Shedder struct {
	w     *Worker
	busy  atoll.UUID // busy is the overloaded server.
	looks int        // looks counts the checks that found it overloaded.
	rest  time.Time
	moved map[string]time.Time // moved records when a medium was moved, or could not be.
}

// NewShedder returns a shedder that has moved nothing.
func NewShedder(w *Worker) *Shedder { return &Shedder{w: w, moved: map[string]time.Time{}} }

// shed balances the load periodically until the server stops.
func (w *Worker) shed(ctx context.Context) {
	h := NewShedder(w)
	active := func() bool {
		select {
		case <-w.stopping:
			return false
		default:
			return w.leads()
		}
	}
	w.opts.Jobs.Every(ctx, ShedEvery, periodic.Job{
		Name: "balance the load", If: active, Else: func() { h.looks = 0 }, Backoff: ShedAfter * ShedEvery, Run: atNow(h.Look),
	})
}

// Look checks the load once, and hands one medium over if a server has been overloaded for long enough.
func (h *Shedder) Look(ctx context.Context, now time.Time) error {
	from, to, uneven := controller.Uneven(h.w.cat.State())
	if !uneven || from.ID != h.busy {
		h.busy, h.looks = from.ID, 0
	}
	if !uneven || now.Before(h.rest) {
		return nil
	}
	h.looks++
	if h.looks < ShedAfter {
		return nil
	}
	h.looks = 0
	c, err := h.w.opts.Client(from)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(api.Forwarding(ctx), time.Minute)
	defer cancel()
	load, err := c.Members.GetLoad(ctx, &atollv1.GetLoadRequest{})
	if err != nil {
		return err
	}
	var media []string
	var work []int64
	for _, m := range load.Media {
		if now.Sub(h.moved[m.Name]) >= shedAgain {
			media, work = append(media, m.Name), append(work, m.Work)
		}
	}
	i := controller.Lighter(from.Duty.Work, to.Duty.Work, work)
	if i < 0 {
		return nil
	}
	maps.DeleteFunc(h.moved, func(_ string, at time.Time) bool { return now.Sub(at) >= shedAgain })
	h.moved[media[i]] = now
	_, err = c.Volumes.MoveVolume(ctx, &atollv1.MoveVolumeRequest{Name: media[i], To: to.ID.String()})
	if errors.Is(err, atoll.ErrBusy) {
		return nil // The medium is in use, as by a mount; another may move next time.
	}
	if err == nil {
		h.rest = now.Add(shedRest)
		h.w.log.Info("medium handed over from a busy server", "name", media[i], "from", from.Host, "to", to.Host, "work", work[i])
	}
	return err
}
