package server

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// leadEvery is how often the leader looks at the trash and the schedules.
const leadEvery = 2 * time.Second

// leads reports whether this process is the elected controller.
func (s *Server) leads() bool {
	id := s.session().ID()
	return s.cat.State().Leaders["controller"] == id && s.session().Valid()
}

// lead does what one server of the cluster does for all: it empties the trash
// and makes the versions that schedules ask for. Two that believe to lead do no
// harm: what each does is one transaction, or at worst a version too many.
func (s *Server) lead(ctx context.Context, b *backend) {
	t := time.NewTicker(leadEvery)
	defer t.Stop()
	var room scarcity
	var rewound time.Time
	compare := &comparer{b: b}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if err := catalog.CheckLevel(s.cat.State().Cluster, s.opts.level); err != nil {
			s.fail(err) // it was raised while this server was cut off
			return
		}
		if !s.leads() {
			s.noteTrash(nil)
			room = scarcity{}
			continue
		}
		if s.cat.State().Restored != nil {
			compare.run(ctx)
			continue
		}
		pass, done := context.WithTimeout(ctx, time.Minute)
		if err := s.raiseLevel(pass); err != nil && ctx.Err() == nil {
			s.log.Warn("format level not raised", "err", err)
		}
		if err := s.stepAuthorities(pass); err != nil && ctx.Err() == nil {
			s.log.Warn("authority not replaced yet; tried again soon", "err", err)
		}
		if err := b.expireTrash(pass, time.Now(), &room); err != nil && ctx.Err() == nil {
			s.log.Warn("trash not emptied", "err", err)
		}
		if time.Since(rewound) > rewindEvery && b.rewindSchedules(pass, time.Now()) == nil { // else in the next pass
			rewound = time.Now()
		}
		if err := b.runSchedules(pass, time.Now()); err != nil && ctx.Err() == nil {
			s.log.Warn("scheduled versions not made; tried again in a minute", "err", err)
		}
		done()
	}
}

// raiseLevel lets the cluster use what all of its servers know.
func (s *Server) raiseLevel(ctx context.Context) error {
	st := s.cat.State()
	to := catalog.LevelFor(st)
	if to <= st.Cluster.Level {
		return nil
	}
	if err := s.cat.RaiseLevel(ctx, to); err != nil {
		return err
	}
	s.log.Info("format level raised; older programs cannot be used any more", "level", to)
	s.note(ctx, catalog.Event{Kind: "controller", Text: fmt.Sprintf("format level raised to %d; older programs cannot be used any more", to)})
	return nil
}

// noteTrash keeps what is in the trash for the metrics; nil: not known.
func (s *Server) noteTrash(all map[atoll.MediumID]catalog.Trash) {
	var bytes int64
	for _, t := range all {
		bytes += t.Bytes
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.trash, s.mu.trashBytes, s.mu.trashKnown = int64(len(all)), bytes, all != nil
}
