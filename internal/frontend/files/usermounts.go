package files

import (
	"context"
	"fmt"
	"net/http"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/auth"
	"github.com/atollstore/atoll/internal/files"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/route"
)

// maxUserMounts is how many mounts one user may have served by one server.
const maxUserMounts = 16

func isUserMount(r *http.Request) bool { return r.Header.Get("Upgrade") == files.UserMountProtocol }

// openForUser opens a file system for a mount with the rights of the caller.
func (f *Mounts) openForUser(r *http.Request, name, path string) (*route.Local, fuse.Options, error) {
	o := fuse.Options{Name: name, Log: f.log}
	uid, uerr := strconv.ParseUint(r.URL.Query().Get("uid"), 10, 32)
	gid, gerr := strconv.ParseUint(r.URL.Query().Get("gid"), 10, 32)
	if uerr != nil || gerr != nil {
		return nil, o, fmt.Errorf("mount %s: want the numbers uid and gid in the query: %w", name, atoll.ErrInvalid)
	}
	o.Guest = &fuse.Guest{UID: uint32(uid), GID: uint32(gid)}
	o.Owner = "user " + auth.Caller(r.Context()).Name
	act := route.ActionFor(name)
	visit, _, err := f.env.Router.Open(r.Context(), request(r.Context(), name, act))
	if err != nil {
		return nil, o, err
	}
	if o.Root, err = subdirectory(visit.Tenant.(*fs.FS), path); err != nil {
		visit.Leave()
		return nil, o, err
	}
	if visit.Open != nil {
		o.Versions = f.versions(name, visit.Open)
		o.Versions.Open = func(ctx context.Context, number uint64) (*fs.FS, func(), error) { // the name may be another user's by now
			version, _, err := f.env.Router.Open(ctx, request(r.Context(), fmt.Sprint(name, "@", number), auth.Read))
			if err != nil {
				return nil, nil, err
			}
			return version.Tenant.(*fs.FS), version.Leave, nil
		}
	}
	return visit, o, nil
}

// admitUser counts a mount of a user until leave is called.
func (f *Mounts) admitUser(user string) (leave func(), err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users[user] >= maxUserMounts {
		return nil, api.WithHint(fmt.Errorf("user %s has %d mounts at this server: %w", user, maxUserMounts, atoll.ErrBusy), "unmount one")
	}
	f.users[user]++
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.users[user]--; f.users[user] == 0 {
			delete(f.users, user)
		}
	}, nil
}
