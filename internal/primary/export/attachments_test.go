package export_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/export/exporttest"
)

// session returns a connection of an attachment, whose requests end a second after it is closed.
func session(a export.Attachment, generation uint64) *nbd.Session {
	ended := make(chan struct{})
	return &nbd.Session{
		Attachment: nbd.Attachment{ID: a.ID, Generation: generation, Recorded: true},
		Hangup:     sync.OnceFunc(func() { time.AfterFunc(time.Second, func() { close(ended) }) }),
		Ended:      ended,
	}
}

func TestSecondAttachment(t *testing.T) {
	for name, c := range map[string]struct {
		exclusive, force bool
		host             string
		want             error
		fenced           int
	}{
		"shared":         {host: "b"},
		"exclusive":      {exclusive: true, host: "b", want: atoll.ErrBusy},
		"forced":         {exclusive: true, host: "b", force: true, fenced: 1},
		"after a reboot": {exclusive: true, host: "a", fenced: 1},
	} {
		t.Run(name, func(t *testing.T) {
			exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
				v := export.Of(p.Create("disk", catalog.Root))
				first := export.Attachment{ID: atoll.UUID{1}, Host: "a", Slot: "slot", Exclusive: c.exclusive}
				_, err := v.Attach(ctx, first, false)
				p.Want(err, nil)
				_, err = v.Connect(ctx, session(first, 1))
				p.Want(err, nil)
				fenced, err := v.Attach(ctx, export.Attachment{ID: atoll.UUID{2}, Host: c.host, Slot: "slot"}, c.force)
				p.Want(err, c.want)
				if len(fenced) != c.fenced || v.Connected(first.ID) != (c.fenced == 0) {
					p.Errorf("fenced %v; the first is connected: %v", fenced, v.Connected(first.ID))
				}
			})
		})
	}
}

// An attachment has one connection at a time, and prevents a rollback until it is fenced.
func TestReconnectAndFence(t *testing.T) {
	exporttest.Run(t, func(ctx context.Context, p *exporttest.Primary) {
		v, a := export.Of(p.Create("disk", catalog.Root)), export.Attachment{ID: atoll.UUID{1}, Host: "a"}
		connect := func(s *nbd.Session) error {
			_, err := v.Connect(ctx, s)
			return err
		}
		_, err := v.Attach(ctx, a, false)
		p.Want(err, nil)
		p.Want(v.WhileDetached(ctx, ctx.Err), atoll.ErrBusy)
		old := session(a, 2)
		p.Want(connect(old), nil)
		p.Want(connect(session(a, 2)), atoll.ErrConflict)
		p.Want(connect(session(a, 3)), nil)
		select {
		case <-old.Ended:
		default:
			p.Error("a connection was admitted while the requests of the previous one ran")
		}
		_, err = v.Fence(ctx, a.ID)
		p.Want(err, nil)
		p.Want(connect(session(a, 4)), nbd.ErrDetached)
		p.Want(v.WhileDetached(ctx, ctx.Err), nil)
	})
}
