package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/controller"
)

// A medium that is open can be moved to another server: the owner closes it and writes the
// heir into its head by one change, and the heir opens it at once. Clients of NBD
// (follow.go) and of Redis wait meanwhile, wherever they are connected, and go on.
//
// What else uses a medium (a mount, a session of MiMei, a check that runs) would see it
// closed. So it is waited for, and if it stays, the move is refused or forced.

const (
	// moveWait is how long a move waits for calls that use the medium.
	moveWait = 3 * time.Second
	// heirWait bounds what an heir may take to say that it is there.
	heirWait = 2 * time.Second
)

// serverNamed finds the server that an operator means: by its host, the address of its API,
// its name as a member, or the beginning of its process's id.
func (s *Server) serverNamed(text string) (catalog.Process, error) {
	var found []catalog.Process
	var all []string
	for _, p := range s.cat.State().Processes {
		if p.API == "" {
			continue
		}
		all = append(all, p.API)
		if p.ID.String() == text || p.API == text {
			return p, nil
		}
		if p.Host == text || p.Member == text && text != "" || len(text) >= 6 && strings.HasPrefix(p.ID.String(), text) {
			found = append(found, p)
		}
	}
	slices.Sort(all)
	hint := "the servers are " + strings.Join(all, ", ")
	switch {
	case text == "":
		return catalog.Process{}, api.WithHint(fmt.Errorf("no server was named: %w", atoll.ErrInvalid), hint)
	case len(found) == 0:
		return catalog.Process{}, api.WithHint(fmt.Errorf("server %q: %w", text, atoll.ErrNotExist), hint)
	case len(found) > 1:
		return catalog.Process{}, api.WithHint(fmt.Errorf("%d servers are called %q: %w", len(found), text, atoll.ErrInvalid), "name one by its address: "+hint)
	}
	return found[0], nil
}

// MoveVolume implements api.Backend.
func (b *backend) MoveVolume(ctx context.Context, r *atollv1.MoveVolumeRequest) (*atollv1.Volume, error) {
	rec, err := b.s.volumes.findAny(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	heir, err := b.s.serverNamed(r.To)
	if err != nil {
		return nil, fmt.Errorf("move %q: %w", r.Name, err)
	}
	r = &atollv1.MoveVolumeRequest{Name: r.Name, To: heir.ID.String(), Force: r.Force}
	if out, done, err := forward(ctx, b, rec, r, volumesMove); done {
		return out, err
	}
	if heir.Duty.Leaving {
		return nil, fmt.Errorf("move %q: server %s is about to stop: %w", r.Name, heir.Host, atoll.ErrUnavailable)
	}
	if heir.ID == b.s.session().ID() { // nobody has it, or this server
		return b.Volume(ctx, r.Name, true)
	}
	return b.move(ctx, rec, heir, r.Force)
}

// move makes another server the owner of a medium that this one has open, or nobody.
func (b *backend) move(ctx context.Context, rec catalog.Medium, heir catalog.Process, force bool) (*atollv1.Volume, error) {
	c, err := b.s.neighbours.client(heir.API)
	if err != nil {
		return nil, err
	}
	asked, cancel := context.WithTimeout(api.Forwarding(ctx), heirWait)
	_, err = c.Volumes.GetVolume(asked, message(&atollv1.GetVolumeRequest{Name: rec.Name}))
	cancel()
	if err != nil {
		return nil, fmt.Errorf("move %q: server %s (%s) does not take it: %w", rec.Name, heir.Host, heir.API, err)
	}
	begun := time.Now()
	if err := b.s.volumes.handOver(ctx, rec, heir.ID, force); err != nil {
		return nil, fmt.Errorf("move %q to server %s: %w", rec.Name, heir.Host, err)
	}
	closed := time.Since(begun)
	out, err := c.Volumes.GetVolume(api.Forwarding(ctx), message(&atollv1.GetVolumeRequest{Name: rec.Name, Open: true}))
	if err != nil {
		return nil, fmt.Errorf("%q was closed here, and server %s does not open it: %w", rec.Name, heir.Host, err)
	}
	b.s.log.Info("medium moved", "medium", rec.ID, "name", rec.Name, "to", heir.Host, "closed", closed, "dur", time.Since(begun))
	b.s.note(ctx, catalog.Event{Kind: "medium", Text: "moved to server " + heir.Host + " (" + heir.API + ")", Object: rec.Name})
	return out.Msg, nil
}

// handOver closes a medium, if it is open, for an heir. Those who follow it find it there.
func (v *volumeSet) handOver(ctx context.Context, rec catalog.Medium, heir atoll.UUID, force bool) error {
	v.mu.Lock()
	o := v.mu.open[rec.ID]
	v.mu.Unlock()
	if o == nil {
		v.awaitLeft(ctx, rec.ID)
		return nil
	}
	select {
	case <-o.ready:
	case <-ctx.Done():
		return fmt.Errorf("wait until it is open: %w", atoll.ErrTimeout)
	}
	if !o.usable() {
		return nil
	}
	if err := v.leaveQuietly(ctx, o, force, func() {}); err != nil {
		return err
	}
	if err := o.vol.Checkpoint(ctx); err != nil { // so that little is left to do while clients wait
		return err
	}
	err := v.leaveQuietly(ctx, o, force, func() {
		o.heir = heir
		v.remove(o)
	})
	if err != nil {
		return err
	}
	return v.end(o)
}

// leaveQuietly runs fn, with v.mu held, when nobody uses a medium but those who follow it.
func (v *volumeSet) leaveQuietly(ctx context.Context, o *openVolume, force bool, fn func()) error {
	limit := time.Now().Add(moveWait)
	for {
		v.mu.Lock()
		if o.leave != nil {
			o.leave()
		}
		open, importing := v.mu.open[o.id] == o, o.staging != nil
		busy := importing || o.refs > o.users+o.guests && !force
		if open && !busy {
			fn()
		}
		v.mu.Unlock()
		switch {
		case !open:
			return fmt.Errorf("it is just being closed: %w", atoll.ErrBusy)
		case !busy:
			return nil
		case importing:
			return api.WithHint(fmt.Errorf("it is being imported to: %w", atoll.ErrBusy), "wait until the import has ended")
		case time.Now().After(limit):
			return v.usedBy(o)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return v.usedBy(o)
		}
	}
}

// usedBy says what keeps a medium from moving.
func (v *volumeSet) usedBy(o *openVolume) error {
	if dirs := v.s.files.of(o.id, o.name); len(dirs) > 0 {
		return api.WithHint(fmt.Errorf("it is mounted on %s: %w", strings.Join(dirs, ", "), atoll.ErrBusy),
			"unmount it first; --force moves it all the same: files that are open in the mounts fail then, and the mounts come back by themselves")
	}
	return api.WithHint(fmt.Errorf("a check, a task, a session of MiMei or the like uses it: %w", atoll.ErrBusy), "try again later, or add --force to cut that off")
}

// follow counts a user of a medium that finds it wherever it moves.
func (v *volumeSet) follow(o *openVolume, n int) {
	v.mu.Lock()
	o.guests += n
	v.mu.Unlock()
}

// leaveAll hands the media in use over to other servers, as this one is about to stop. What
// cannot be handed over is closed later.
func (s *Server) leaveAll() {
	if s.volumes == nil || s.opts.offline || s.opts.Demo {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	id := s.session().ID()
	given := map[atoll.UUID]int64{}
	if _, others := controller.Heir(s.cat.State(), id, given); !others {
		return
	}
	told, done := context.WithTimeout(ctx, heirWait)
	if err := s.session().SetDuty(told, catalog.Duty{Leaving: true}); err != nil {
		s.log.Debug("others not told that this server leaves", "err", err)
	}
	done()
	var wg sync.WaitGroup
	for _, o := range s.volumes.list() {
		s.volumes.mu.Lock()
		used := o.refs > 0 && o.staging == nil
		s.volumes.mu.Unlock()
		heir, ok := controller.Heir(s.cat.State(), id, given)
		if !used || !o.usable() || !ok {
			continue
		}
		given[heir.ID] += o.work.Load() + 1
		wg.Go(func() {
			if _, err := (&backend{s}).move(ctx, o.medium.Info(), heir, true); err != nil {
				s.log.Warn("medium not handed over; it is closed, and free for others", "medium", o.id, "err", err)
			}
		})
	}
	wg.Wait()
}
