package files

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/route"
)

// maxUserMounts is how many mounts one user may have served by one server, and maxNodeMounts the same for a user who
// mounts for whole machines.
const (
	maxUserMounts = 16
	maxNodeMounts = 1024
)

func isUserMount(r *http.Request) bool {
	return r.Header.Get("Upgrade") == files.UserMountProtocol || isNodeMount(r)
}

func isNodeMount(r *http.Request) bool { return r.Header.Get("Upgrade") == files.NodeMountProtocol }

// remoteUserOf returns who a mount of a user is for, and the owner of its session.
func (f *Mounts) remoteUserOf(r *http.Request, name string) (remoteUser *fuse.RemoteUser, owner string, err error) {
	caller := auth.Caller(r.Context())
	if isNodeMount(r) {
		if !caller.Admin {
			directory, err := f.env.Auth.Directory(r.Context(), caller.Name)
			if err != nil {
				return nil, "", err
			}
			if directory == "" {
				return nil, "", api.WithHint(fmt.Errorf("user %s may not mount %s for all users of a machine: %w", caller.Name, name, atoll.ErrDenied),
					`use a credential from "atoll user add NAME --directory DIRECTORY"`)
			}
		}
		// A session without an owner has the same limit on paused mounts as an administrator's.
		return &fuse.RemoteUser{KeepOwners: true}, "", nil
	}
	uid, uerr := strconv.ParseUint(r.URL.Query().Get("uid"), 10, 32)
	gid, gerr := strconv.ParseUint(r.URL.Query().Get("gid"), 10, 32)
	if uerr != nil || gerr != nil {
		return nil, "", fmt.Errorf("mount %s: want the numbers uid and gid in the query: %w", name, atoll.ErrInvalid)
	}
	return &fuse.RemoteUser{UID: uint32(uid), GID: uint32(gid)}, "user " + caller.Name, nil
}

// openForUser opens a file system for a mount with the rights of the caller.
func (f *Mounts) openForUser(r *http.Request, name, path string) (*route.Local, fuse.Options, error) {
	remoteUser, owner, err := f.remoteUserOf(r, name)
	o := fuse.Options{Name: name, RemoteUser: remoteUser, Owner: owner, Patient: isNodeMount(r), Log: f.log}
	if err != nil {
		return nil, o, err
	}
	act := route.ActionFor(name)
	local, remote, err := f.env.Router.Open(r.Context(), request(r.Context(), name, act))
	if errors.Is(err, auth.ErrReadGrant) {
		remoteUser.ReadOnly = true
		local, remote, err = f.env.Router.Open(r.Context(), request(r.Context(), name, auth.Read))
	}
	if remote != nil {
		err = fmt.Errorf("file system %q has moved to server %s: %w", name, remote.Process.Host, atoll.ErrBusy)
	}
	if err != nil {
		return nil, o, err
	}
	if o.Root, err = subdirectory(local.Engine.(*fs.FS), path); err != nil {
		local.Leave()
		return nil, o, err
	}
	if local.Open != nil {
		o.Versions = f.versions(name, local.Open)
		o.Versions.Open = func(ctx context.Context, number uint64) (*fs.FS, func(), error) {
			// The name may be another user's by now.
			version, _, err := f.env.Router.Open(ctx, request(r.Context(), fmt.Sprint(name, "@", number), auth.Read))
			if err != nil {
				return nil, nil, err
			}
			return version.Engine.(*fs.FS), version.Leave, nil
		}
	}
	return local, o, nil
}

// admitUser counts a mount of a user until leave is called.
func (f *Mounts) admitUser(r *http.Request) (leave func(), err error) {
	user, limit := auth.Caller(r.Context()).Name, maxUserMounts
	if isNodeMount(r) {
		limit = maxNodeMounts
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users[user] >= limit {
		return nil, api.WithHint(fmt.Errorf("user %s has %d mounts at this server: %w", user, f.users[user], atoll.ErrBusy), "unmount one")
	}
	f.users[user]++
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.users[user]--
		if f.users[user] == 0 {
			delete(f.users, user)
		}
	}, nil
}
