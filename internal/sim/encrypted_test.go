package sim

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/crypt"
	"github.com/atollstore/atoll/internal/tiertest"
)

// encryption says whether the volume of a run is encrypted. Repair workers never have a key.
type encryption int

const (
	unencrypted encryption = iota
	fromTheStart
	midway // Its primaries encrypt it, during the faults.
)

func (w *world) keysIf(wanted bool) *crypt.Keyring {
	if !wanted {
		return nil
	}
	return w.ledger.Keyring("simulation")
}

func (w *world) checkKeyStreams() {
	if err := w.ledger.Err(); err != nil {
		w.broken("I7: %w", err)
	}
	if w.cfg.encryption != unencrypted && w.ledger.Blocks() == 0 {
		w.broken("I7: nothing was encrypted")
	}
}

// encryptMidway encrypts the volume beside the clients, once a third of the faults has passed.
func (s *serving) encryptMidway(ctx context.Context) (stop func()) {
	w := s.g.w
	if w.cfg.encryption != midway {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	s.calls.Go(func() {
		for w.sleep(ctx, s.g.name+" encrypt", w.cfg.length/3-w.now()) {
			err := s.vol.Encrypt(ctx, s.med, nil)
			if errors.Is(err, atoll.ErrCorrupt) && !w.cfg.rot {
				w.broken("%s encrypts: %w", s.g.name, err)
			}
			if err == nil && !s.med.Info().Plaintext {
				w.note("encrypted", s.g.name)
				return
			}
			w.sleep(ctx, s.g.name+" encrypt again", w.cfg.length/8)
		}
	})
	return cancel
}

// TestEncrypted runs every family, versions, losses and erasure coding on an encrypted volume,
// and on one that is encrypted meanwhile. ATOLL_ENCRYPTED=1 encrypts the runs of all other tests.
func TestEncrypted(t *testing.T) {
	seeds := uint64(1)
	if tiertest.FullSize() {
		seeds = 25
	}
	finished := 0
	for seed := range seeds {
		versions := newConfig(seed, takeovers)
		versions.versions = true
		configs := map[string]config{"versions": versions, "coded": lossConfig(3 * seed)}
		for f := range families {
			configs[familyNames[f]] = newConfig(seed, f)
		}
		for name, cfg := range configs {
			for when, how := range map[string]encryption{"start": fromTheStart, "midway": midway} {
				t.Run(fmt.Sprintf("%s/%s/%d", name, when, seed), func(t *testing.T) {
					cfg.encryption = how
					r := run(t, cfg)
					if r.err != nil {
						t.Fatal(r.err)
					}
					finished += r.counts["encrypted"]
				})
			}
		}
	}
	t.Logf("a primary found the volume wholly encrypted %d times", finished)
}
