package listen

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// rootsGroup is the group of a server that runs as root, since nobody should have to join the group root.
const rootsGroup = "atoll"

// WithPeer returns a context with the api.Peer of a connection. Call it as soon as that is accepted, because the
// kernel forgets whose socket it was when the client closes it.
func WithPeer(ctx context.Context, c net.Conn) context.Context {
	return api.WithPeer(ctx, account{uint32(os.Geteuid()), os.Getegid()}.peerOf(c))
}

// account is the user and the group that the server runs as.
type account struct {
	uid uint32
	gid int
}

func (a account) peerOf(c net.Conn) api.Peer {
	p := api.Peer{UID: api.UnknownUID}
	switch addr := c.RemoteAddr().(type) {
	case nil, *net.UnixAddr:
	case *net.TCPAddr:
		if p.Address, p.Loopback = addr.String(), addr.IP.IsLoopback(); !p.Loopback {
			break
		}
		uid, err := peerUID(c)
		if err != nil {
			p.Distrust = fmt.Errorf("the account of this client is unknown (%v), so it must log in", err)
			break
		}
		p.UID, p.Distrust = uid, a.checkTrust(uid)
		p.Trusted = p.Distrust == nil
	default: // The network is in memory, so the client is this process.
		p.Address, p.UID = addr.String(), a.uid
		p.Loopback, p.Trusted = atoll.Loopback(p.Address), true
	}
	return p
}

// checkTrust returns nil for root, the server's user and the members of its group. The kernel does not report the groups
// of a socket, so those are the account's, which are read again each time: a change needs no restart.
func (a account) checkTrust(uid uint32) error {
	if uid == 0 || uid == a.uid {
		return nil
	}
	gid, group := a.group()
	if u, err := user.LookupId(strconv.FormatUint(uint64(uid), 10)); err == nil && gid != "" {
		groups, _ := u.GroupIds() // What cannot be read gives no trust.
		if u.Gid == gid || slices.Contains(groups, gid) {
			return nil
		}
	}
	return fmt.Errorf("local user %d must log in, or join the group %s", uid, group)
}

// group returns the ID of the trusted group, or "" if that does not exist, and its name.
func (a account) group() (gid, name string) {
	if a.gid == 0 {
		if g, err := user.LookupGroup(rootsGroup); err == nil {
			gid = g.Gid
		}
		return gid, rootsGroup
	}
	gid = strconv.Itoa(a.gid)
	if g, err := user.LookupGroupId(gid); err == nil {
		return gid, g.Name
	}
	return gid, gid
}
