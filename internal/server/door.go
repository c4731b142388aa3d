package server

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// door is what clients of the NBD gateway see of the volumes, and where their rights
// are looked at. Whoever comes over the Unix socket is root: only the server's user can
// enter its directory. Over TCP, when the setting nbd-auth is users, a client
//
//   - shows a certificate: it may use, and sees listed, what that user owns, an
//     administrator everything;
//   - or names a volume with a key, NAME[@VERSION]@@KEY, which the API gives to those
//     who may use the volume (volumeKeys);
//   - or is an import, whose id is its key.
//
// What was opened stays open when rights are taken away, unless the certificate is revoked.
type door struct {
	*volumeSet
	users bool // clients on TCP must be one of the above
}

var (
	_ nbd.Exports       = door{}
	_ nbd.ContextLister = door{}
)

// guest is who a client has shown to be. The zero guest is a stranger.
type guest struct {
	name string
	all  bool // may use every volume
}

// guest finds out who the client is that ctx belongs to.
func (d door) guest(ctx context.Context) (guest, error) {
	p, ok := nbd.PeerOf(ctx)
	if !ok || p.Unix || !d.users {
		return guest{all: true}, nil
	}
	name, member, err := d.s.home.identity.UserOf(p.TLS)
	if err != nil || member || name == "" {
		return guest{all: member}, err
	}
	u, err := d.s.cat.User(ctx, name)
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
		return guest{}, api.WithHint(fmt.Errorf("certificate is of user %q, who is not there: %w", name, atoll.ErrDenied), fmt.Sprintf("%q makes the user", "atoll user add "+name))
	}
	return guest{u.Name, u.Admin || u.Name == catalog.Root}, err
}

// admit checks that the client may use what it names and returns the name without a
// key.
func (d door) admit(ctx context.Context, name string) (string, error) {
	base, secret, _ := strings.Cut(name, "@@")
	keyed := isKey(secret)
	if keyed {
		name = base
	}
	g, err := d.guest(ctx)
	if err != nil || g.all {
		return name, err
	}
	stranger := api.WithHint(fmt.Errorf("this server serves data to users only: %w", atoll.ErrDenied),
		`show a user's certificate ("atoll user certificate"), or use the address that "atoll volume url" prints`)
	if g.name == "" && secret == "" {
		return "", stranger
	}
	vol, _, _ := strings.Cut(base, "@")
	if vol == "" {
		if vol, err = d.only(ctx, g); err != nil {
			return "", err
		}
		name = vol + name
	}
	rec, err := d.find(ctx, vol)
	switch {
	case err != nil && g.name == "" && errors.Is(err, atoll.ErrNotExist):
		return "", stranger // who has no right is not told what there is
	case err != nil:
		return "", err
	case g.name != "" && rec.Owner == g.name, keyed && d.s.keys.opens(rec, secret, time.Now()), !keyed && d.importing(rec.ID, secret):
		return name, nil
	case keyed:
		return "", api.WithHint(fmt.Errorf("key of volume %q has expired or is another's: %w", vol, atoll.ErrDenied), fmt.Sprintf("%q prints an address with a new one", "atoll volume url "+vol))
	case g.name == "":
		return "", stranger
	}
	return "", api.WithHint(fmt.Errorf("volume %q belongs to another user than %q: %w", vol, g.name, atoll.ErrDenied), "ask its owner or an administrator")
}

// only finds the one volume of a user, which the empty name means.
func (d door) only(ctx context.Context, g guest) (string, error) {
	var own []string
	err := d.each(ctx, func(r catalog.Medium) {
		if r.Owner == g.name && g.name != "" {
			own = append(own, r.Name)
		}
	})
	if err == nil && len(own) != 1 {
		err = fmt.Errorf("user %q has %d volumes; name one: %w", g.name, len(own), atoll.ErrNotExist)
	}
	if err != nil {
		return "", err
	}
	return own[0], nil
}

// importing reports whether id is that of an import to a volume that is open here.
func (d door) importing(m atoll.MediumID, id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	o := d.mu.open[m]
	return id != "" && o != nil && o.staging != nil && o.staging.id == id
}

// List implements nbd.Exports: a user sees what is its own, a stranger nothing.
func (d door) List(ctx context.Context) ([]nbd.ExportInfo, error) {
	g, err := d.guest(ctx)
	if err != nil {
		return nil, err
	}
	return d.exports(ctx, func(r catalog.Medium) bool { return g.all || g.name != "" && r.Owner == g.name })
}

// Stat implements nbd.Exports.
func (d door) Stat(ctx context.Context, name string) (nbd.Info, error) {
	name, err := d.admit(ctx, name)
	if err != nil {
		return nbd.Info{}, err
	}
	return d.volumeSet.Stat(ctx, name)
}

// Contexts implements nbd.ContextLister.
func (d door) Contexts(ctx context.Context, name string) ([]string, error) {
	name, err := d.admit(ctx, name)
	if err != nil {
		return nil, err
	}
	vol, version, _ := splitName(name)
	p, _ := nbd.PeerOf(ctx)
	if version == "" && (p.TLS == nil || p.TLS.NegotiatedProtocol != protoNBD) { // else who asks has found this server to be the owner
		rec, err := d.exported(ctx, vol)
		if err != nil {
			return nil, err
		}
		n, err := (&backend{s: d.s}).ownerOf(ctx, rec.ID)
		if err != nil {
			return nil, err
		}
		if n != nil { // it alone knows what was made just now
			return d.contextsAt(ctx, &n.proc, rec.Name)
		}
	}
	return d.volumeSet.Contexts(ctx, name)
}

// contextsAt asks a volume's owner for the contexts besides base:allocation.
func (d door) contextsAt(ctx context.Context, owner *catalog.Process, name string) ([]string, error) {
	all, err := nbd.ListContexts(ctx, nbd.Address{Network: "tcp", Addr: owner.Wire, Export: name}.String(), nbd.DialOptions{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return d.s.dialMember(ctx, addr, protoNBD)
		},
	})
	return slices.DeleteFunc(all, func(name string) bool { return name == nbd.ContextAllocation }), err
}

// Open implements nbd.Exports. Clients get a device that follows the volume (follow.go);
// other servers, on behalf of theirs, the volume itself if it is here.
func (d door) Open(ctx context.Context, name string) (nbd.Device, nbd.Info, error) {
	name, err := d.admit(ctx, name)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	vol, version, staging := splitName(name)
	if version != "" { // which any server reads
		return d.volumeSet.Open(ctx, name)
	}
	rec, err := d.exported(ctx, vol)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	info := nbd.Info{Name: rec.Name + strings.TrimPrefix(name, vol), Description: describe(rec, 0)}
	if p, _ := nbd.PeerOf(ctx); p.TLS == nil || p.TLS.NegotiatedProtocol != protoNBD {
		dev, err := d.s.followers.open(ctx, rec, info.Name)
		return dev, info, err
	}
	var dev nbd.Device
	owner, err := d.s.openOrFind(ctx, rec.ID, func(ctx context.Context) error {
		o, err := d.openHere(ctx, rec, staging)
		if err == nil {
			dev = o.dev
		}
		return err
	})
	if owner != nil {
		err = fmt.Errorf("volume %q is at server %s: %w", rec.Name, owner.Host, atoll.ErrFenced)
	}
	return dev, info, err
}

// Release implements nbd.Exports.
func (d door) Release(dev nbd.Device) {
	if f := d.s.followers.find(dev); f != nil {
		d.s.followers.release(f)
		return
	}
	d.volumeSet.Release(dev)
}

// volumeKeys makes and checks keys of volumes. A key is 32 characters, base32 of
//
//	u32 end, Unix time, big endian
//	16 bytes of HMAC-SHA256 over "atoll nbd 1\n", the medium's id, end, its owner
//
// under a secret that all servers share, so that any gateway takes it. It opens the
// volume and its versions until it ends, the volume gets another owner, or the secret is
// drawn anew, as a server that knew it is not to be trusted any more.
type volumeKeys struct{ secret atomic.Pointer[[]byte] }

// load takes the secret as it is now.
func (k *volumeKeys) load(ctx context.Context, cat *catalog.Catalog) error {
	secret, err := cat.Secret(ctx, "nbd")
	if err == nil {
		k.secret.Store(&secret)
	}
	return err
}

// keyLife is how long a key opens a volume. Clients that live longer show a
// certificate, or ask the API again when they connect anew.
const keyLife = 24 * time.Hour

const (
	keyMAC  = 16
	keyText = 32
)

func keyEncoding() *base32.Encoding {
	return base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
}

// isKey tells keys from the ids of imports, which are shorter.
func isKey(secret string) bool { return len(secret) == keyText }

// issue makes a key for a volume.
func (k *volumeKeys) issue(rec catalog.Medium, end time.Time) string {
	at := binary.BigEndian.AppendUint32(nil, uint32(end.Unix()))
	return keyEncoding().EncodeToString(append(at, k.sum(rec, at)...))
}

func (k *volumeKeys) sum(rec catalog.Medium, end []byte) []byte {
	h := hmac.New(sha256.New, *k.secret.Load())
	fmt.Fprintf(h, "atoll nbd 1\n%v%s%s", rec.ID, end, rec.Owner)
	return h.Sum(nil)[:keyMAC]
}

// opens reports whether a key is one of the volume's and has not ended.
func (k *volumeKeys) opens(rec catalog.Medium, key string, now time.Time) bool {
	raw, err := keyEncoding().DecodeString(key)
	if err != nil || len(raw) != 4+keyMAC || k.secret.Load() == nil {
		return false
	}
	end := raw[:4]
	return hmac.Equal(raw[4:], k.sum(rec, end)) && now.Unix() < int64(binary.BigEndian.Uint32(end))
}

// exposed reports whether a listener's address can be reached from other machines.
func exposed(a net.Addr) bool { return a.Network() != "unix" && !loopback(a.String()) }
