package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/controller"
)

// Servers tell each other how much the media have to do that they have open, and by that it
// is decided which server opens a medium that nobody has (controller.Place), and whether a
// busy one is to give one up. One medium at a time, after a while of being too busy, and
// with long rests, so that nothing goes back and forth.

const (
	// weighEvery is how often a server looks, and weighPart how much the last look counts.
	weighEvery = 5 * time.Second
	weighPart  = 0.3
	// workBytes is how many bytes count as one more request.
	workBytes = 64 << 10
	// shedEvery is how often the leader looks, and shedAfter how often in a row a server
	// must have too much to do. After a move shedRest is waited, and shedAgain before the
	// same medium may move again.
	shedEvery = 30 * time.Second
	shedAfter = 3
	shedRest  = 5 * time.Minute
	shedAgain = time.Hour
)

// weigh keeps count of the work that open media make, and tells the others.
func (s *Server) weigh(ctx context.Context) {
	tick := time.NewTicker(cmp.Or(s.opts.weighEvery, weighEvery))
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-s.stopping:
			return
		case <-tick.C:
		}
		now, told := catalog.Duty{}, s.session().Process().Duty
		for _, o := range s.volumes.list() {
			if o.usable() {
				now.Media++
				now.Work += o.weigh(time.Since(last))
			}
		}
		last = time.Now()
		if diff := max(now.Work-told.Work, told.Work-now.Work); diff <= told.Work/4+100 && now.Media == told.Media {
			continue
		}
		if err := s.session().SetDuty(ctx, now); err != nil && ctx.Err() == nil {
			s.log.Debug("work not told", "err", err)
		}
	}
}

// weigh takes in what a medium had to do since the last time, and returns its work.
func (o *openVolume) weigh(since time.Duration) int64 {
	st := o.vol.Stats()
	done := int64(st.Reads+st.Writes+st.Discards+st.Flushes) + int64(st.ReadBytes+st.WriteBytes)/workBytes
	rate := float64(done-o.done.Swap(done)) / max(since.Seconds(), 0.001)
	before := float64(o.work.Load())
	work := int64(before + weighPart*(rate-before))
	o.work.Store(work)
	return work
}

// openElsewhere has another server open a medium that nobody has, if that is the better
// place, and reports whether it does.
func (s *Server) openElsewhere(ctx context.Context, id atoll.MediumID) bool {
	st := s.cat.State()
	p := st.Processes[controller.Place(st, s.session().ID())]
	if p.ID == s.session().ID() || p.API == "" {
		return false
	}
	rec, err := s.cat.Medium(ctx, id)
	if err != nil || rec.State != catalog.MediumLive {
		return false
	}
	c, err := s.neighbours.client(p.API)
	if err == nil {
		ctx, cancel := context.WithTimeout(api.Forwarding(ctx), atoll.RequestTimeout)
		defer cancel()
		_, err = c.Volumes.GetVolume(ctx, message(&atollv1.GetVolumeRequest{Name: rec.Name, Open: true}))
	}
	if err != nil {
		s.log.Info("medium not opened at the server with least to do", "medium", id, "server", p.Host, "err", err)
	}
	return err == nil
}

// shedder has busy servers give media up, while this one leads.
type shedder struct {
	b     *backend
	busy  atoll.UUID // who has had too much to do
	looks int        // for so many looks
	rest  time.Time
	moved map[string]time.Time // when a medium was moved, or could not be
}

// shed runs a shedder.
func (s *Server) shed(ctx context.Context, b *backend) {
	tick := time.NewTicker(shedEvery)
	defer tick.Stop()
	h := &shedder{b: b, moved: map[string]time.Time{}}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.stopping:
			return
		case <-tick.C:
		}
		if !s.leads() {
			h.looks = 0
			continue
		}
		if err := h.look(ctx, time.Now()); err != nil && ctx.Err() == nil {
			s.log.Warn("a busy server keeps its media", "err", err)
		}
	}
}

// look moves a medium if it is time.
func (h *shedder) look(ctx context.Context, now time.Time) error {
	from, to, uneven := controller.Uneven(h.b.s.cat.State())
	if !uneven || from.ID != h.busy {
		h.busy, h.looks = from.ID, 0
	}
	if !uneven || now.Before(h.rest) {
		return nil
	}
	if h.looks++; h.looks < shedAfter {
		return nil
	}
	h.looks = 0
	c, err := h.b.s.neighbours.client(from.API)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(api.Forwarding(ctx), time.Minute)
	defer cancel()
	load, err := c.Members.GetLoad(ctx, message(&atollv1.GetLoadRequest{}))
	if err != nil {
		return err
	}
	var media []string
	var work []int64
	for _, m := range load.Msg.Media {
		if now.Sub(h.moved[m.Name]) >= shedAgain {
			media, work = append(media, m.Name), append(work, m.Work)
		}
	}
	i := controller.Lighter(from.Duty.Work, to.Duty.Work, work)
	if i < 0 {
		return nil
	}
	for name, at := range h.moved {
		if now.Sub(at) >= shedAgain {
			delete(h.moved, name)
		}
	}
	h.moved[media[i]] = now
	_, err = c.Volumes.MoveVolume(ctx, message(&atollv1.MoveVolumeRequest{Name: media[i], To: to.ID.String()}))
	if errors.Is(err, atoll.ErrBusy) {
		return nil // it is mounted or the like; another may go next time
	}
	if err == nil {
		h.rest = now.Add(shedRest)
		h.b.s.log.Info("busy server relieved", "name", media[i], "from", from.Host, "to", to.Host, "work", work[i])
	}
	return err
}
