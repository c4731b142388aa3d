package files

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// sealedPrefix begins a path in the list of mounts that is encrypted, because its file system is.
// The medium's ID, a slash and the hex of crypt.Keyring.Seal follow. No plain path begins with a
// slash.
const sealedPrefix = "/sealed-1/"

// sealPath returns the encrypted form of a mount's path, or "" if it needs none.
func (f *Mounts) sealPath(ctx context.Context, r mountRecord) (string, error) {
	if r.Path == "" || f.opts.Keys == nil {
		return "", nil
	}
	if atoll.IsCopyName(r.Name) { // A copy has no data key here with which to encrypt the path.
		return "", api.WithHint(fmt.Errorf("mount a directory of a copy at a server that encrypts: %w", atoll.ErrUnsupported), "mount all of "+r.Name)
	}
	name, _, _ := naming.SplitName(r.Name)
	rec, err := f.env.Catalog.MediumByName(ctx, name)
	if err != nil || rec.Key == nil {
		return "", err
	}
	sealed, err := f.opts.Keys.Seal(rec.ID, rec.Key, []byte(r.Path))
	return fmt.Sprintf("%s%v/%x", sealedPrefix, rec.ID, sealed), err
}

// plainPath returns the path that an entry of the list means.
func (f *Mounts) plainPath(ctx context.Context, stored string) (string, error) {
	rest, ok := strings.CutPrefix(stored, sealedPrefix)
	if !ok {
		return stored, nil
	}
	medium, text, _ := strings.Cut(rest, "/")
	id, badID := atoll.ParseMediumID(medium)
	sealed, badText := hex.DecodeString(text)
	if errors.Join(badID, badText) != nil {
		return "", fmt.Errorf("its entry in %s: %w", mountsFile, atoll.ErrCorrupt)
	}
	rec, err := f.env.Catalog.Medium(ctx, id)
	if err != nil {
		return "", err
	}
	plain, err := f.opts.Keys.Unseal(id, rec.Key, sealed)
	return string(plain), err
}

// preparePath decrypts the path of a mount from the list, and has the list hold it encrypted if the
// file system is so by now. Only the goroutine that makes the mount calls it.
func (f *Mounts) preparePath(ctx context.Context, m *fileMount) (err error) {
	r, sealed := m.record(), m.sealed
	if strings.HasPrefix(r.Path, sealedPrefix) {
		sealed = r.Path
	}
	if r.Path, err = f.plainPath(ctx, r.Path); err != nil {
		return api.WithHint(fmt.Errorf("decrypt the subdirectory of the mount on %s: %w", r.Dir, err), "unmount it, and mount it again")
	}
	fresh, err := f.sealPath(ctx, r)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	m.mu.Lock()
	m.Path, m.sealed = r.Path, fresh
	m.mu.Unlock()
	if path.Dir(fresh) == path.Dir(sealed) || f.by[r.Dir] != m { // The key is the same, or the mount is not listed.
		return nil
	}
	if err := f.note(); err != nil {
		f.log.Warn("list of mounts not rewritten with an encrypted path", "dir", r.Dir, "err", err)
	}
	return nil
}

// stored returns a mount's entry for the list.
func (m *fileMount) stored() mountRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.mountRecord
	r.Path = cmp.Or(m.sealed, r.Path)
	return r
}

// sameMount reports whether a listed mount, whose path may be still encrypted, is the wanted one.
func (f *Mounts) sameMount(ctx context.Context, listed, wanted mountRecord) bool {
	var err error
	listed.Path, err = f.plainPath(ctx, listed.Path)
	return err == nil && listed == wanted
}
