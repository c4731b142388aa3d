package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// rewrapSlice is how long one call of RotateKey wraps keys.
const rewrapSlice = 8 * time.Second

// encryptionService serves EncryptionService.
type encryptionService struct {
	cat       *catalog.Catalog
	router    *route.Router
	calls     route.Forwarder
	tasks     *taskService
	keys      *crypt.Keyring
	keySource crypt.Source
	session   func() *catalog.Session
	note      func(context.Context, catalog.Event)
}

func encryptionOf(r catalog.Medium) string {
	switch {
	case !r.Encrypted():
		return api.EncryptionOff
	case r.Plaintext:
		return api.EncryptionPartial
	}
	return api.EncryptionOn
}

func keyTexts(ids []crypt.KeyID) (texts []string) {
	for _, id := range ids {
		texts = append(texts, string(id))
	}
	return texts
}

// describeEncryption returns the cluster's encryption state, and leaves it to the caller to count media.
func describeEncryption(st *catalog.State) *atollv1.Encryption {
	key, state := st.Encryption.Key, api.EncryptionOn
	if len(st.Encryption.Former) > 0 {
		state = api.EncryptionRotating
	}
	if key == "" {
		for _, p := range st.Processes {
			if len(p.Keys) > 0 {
				key = max(key, p.Keys[0])
			}
		}
		state = api.EncryptionPending
		if key == "" {
			return &atollv1.Encryption{State: api.EncryptionOff}
		}
	}
	return &atollv1.Encryption{State: state, KeyId: string(key), FormerKeyIds: keyTexts(st.Encryption.Former), ServersWithoutKey: st.ServersWithout(key)}
}

func (svc *encryptionService) GetEncryption(ctx context.Context, _ *atollv1.GetEncryptionRequest) (*atollv1.GetEncryptionResponse, error) {
	out := &atollv1.GetEncryptionResponse{Encryption: describeEncryption(svc.cat.State())}
	err := svc.cat.EachRecord(ctx, func(r catalog.Medium) error {
		state := encryptionOf(r)
		if state == api.EncryptionOn {
			out.EncryptedMedia++
			return nil
		}
		out.Encryption.PlaintextMedia++
		if len(out.Plaintext) < maxPage {
			out.Plaintext = append(out.Plaintext, &atollv1.PlaintextMedium{Name: r.Name, Id: r.ID.String(), State: string(r.State), Encryption: state})
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list media: %w", err)
	}
	return out, nil
}

func (svc *encryptionService) ReloadKeys(ctx context.Context, _ *atollv1.ReloadKeysRequest) (*atollv1.ReloadKeysResponse, error) {
	if svc.keys == nil {
		return nil, fmt.Errorf("this server has no --key-file or --key-command: %w", crypt.ErrKey)
	}
	keys, err := svc.keySource.Read(ctx)
	if err != nil {
		return nil, err
	}
	svc.keys.Set(keys)
	ids := svc.keys.IDs()
	if err := svc.session().SetKeys(ctx, ids); err != nil {
		return nil, err
	}
	return &atollv1.ReloadKeysResponse{KeyIds: keyTexts(ids)}, nil
}

func (svc *encryptionService) RotateKey(ctx context.Context, r *atollv1.RotateKeyRequest) (*atollv1.RotateKeyResponse, error) {
	e, err := svc.cat.Encryption(ctx)
	if err != nil {
		return nil, err
	}
	if e.Key == "" {
		return nil, api.WithHint(fmt.Errorf("encryption is not on: %w", atoll.ErrInvalid), "start all servers with --key-file or --key-command")
	}
	key := e.Key
	if !r.Resume {
		if key, err = svc.reloadEverywhere(ctx, e); err != nil {
			return nil, err
		}
	}
	if key != e.Key {
		if err := svc.cat.BeginRotation(ctx, e, key); err != nil {
			return nil, err
		}
		svc.note(ctx, catalog.Event{Kind: "security", Text: fmt.Sprintf("cluster key %s replaces %s", key, e.Key)})
	}
	slice, cancel := context.WithTimeout(ctx, rewrapSlice)
	defer cancel()
	changed, err := svc.cat.FinishRotation(slice, svc.keys)
	if err != nil && (slice.Err() == nil || ctx.Err() != nil) {
		return nil, err
	}
	// After a restore, the leader may have come first.
	if err == nil && !r.Resume && key == e.Key && len(e.Former) == 0 && changed == 0 && !svc.cat.State().DeletionPaused() {
		return nil, api.WithHint(fmt.Errorf("the first key of the %v, %s, is the cluster's key already: %w", svc.keySource, key, atoll.ErrInvalid),
			"on every server, put the new key on the first line and keep the present one below it")
	}
	return &atollv1.RotateKeyResponse{KeyId: string(key), RewrappedMedia: int32(changed), Done: err == nil}, nil
}

// reloadEverywhere has the servers read their keys, and returns the first of this one's. Each
// must list that and those in use, so that it could restart at any moment of the rotation.
func (svc *encryptionService) reloadEverywhere(ctx context.Context, e catalog.Encryption) (crypt.KeyID, error) {
	here, err := svc.ReloadKeys(ctx, nil)
	if err != nil {
		return "", err
	}
	key := crypt.KeyID(here.KeyIds[0])
	check := func(listed []string) error {
		for _, id := range append(e.Needed(), key) {
			if !slices.Contains(listed, string(id)) {
				return fmt.Errorf("key %s is not among its keys %s: %w", id, listed, crypt.ErrKey)
			}
		}
		return nil
	}
	if err = check(here.KeyIds); err != nil {
		err = fmt.Errorf("%v: %w", svc.keySource, err)
	}
	err = errors.Join(err, svc.router.Others(ctx, func(p catalog.Process, c *api.Client) error {
		if !catalog.NeedsKeys(p.Roles) && len(p.Keys) == 0 {
			return nil
		}
		there, err := c.Keys.ReloadKeys(api.Forwarding(ctx), &atollv1.ReloadKeysRequest{})
		if err != nil {
			return err
		}
		return check(there.KeyIds)
	}))
	if err != nil {
		return "", api.WithHint(fmt.Errorf("rotate the cluster's key: %w", err),
			"nothing has changed; on every server, put the new key on the first line and keep the present one below it")
	}
	return key, nil
}

func (svc *encryptionService) EncryptVolume(ctx context.Context, r *atollv1.EncryptVolumeRequest) (*atollv1.Task, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Task, error) {
		if svc.keys == nil {
			return nil, fmt.Errorf("encrypt %q: its server has no --key-file or --key-command: %w", rec.Name, crypt.ErrKey)
		}
		if _, err := svc.cat.EnableEncryption(ctx, svc.keys.IDs()[0]); err != nil {
			return nil, fmt.Errorf("encrypt %q: %w", rec.Name, err)
		}
		return svc.tasks.startTask(ctx, "encrypt", rec, (*mediaset.Handle).AdmitToVersions, func(ctx context.Context, o *mediaset.Handle, t *task) error {
			if mediaset.Mirrored(o.Medium().Info()) { // The next transfer would discard what is written again.
				return o.Volume().EncryptNewWrites(ctx, o.Medium())
			}
			return o.Volume().Encrypt(ctx, o.Medium(), inData(ctx, o, t.progress))
		})
	})
}
