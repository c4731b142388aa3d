package files

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
)

// usageOf counts a mount's requests for the server that it is at. conn is nil for a mount of this server.
func usageOf(local *route.Local, conn net.Conn) *fuse.Usage {
	origin := ""
	if c, ok := conn.(*tls.Conn); ok {
		state := c.ConnectionState()
		origin = mediaset.Origin(&state)
	}
	return &fuse.Usage{Count: func(bytes int) { local.Open.CountRequest(origin, bytes) }}
}

// allowFollowing lets a file system follow its clients whenever the mount of a path would resume, until end is called.
func allowFollowing(local *route.Local, path string, o fuse.Options) (end func()) {
	return local.Open.AddGuard(mediaset.Guard{Pauses: true, Ready: func(context.Context) bool {
		// The mount with the lease cannot recover beside other writers, so it must not come to depend on another server.
		if o.Usage.HasLocalLease() {
			return false
		}
		if resumable := o.Usage.Resumable(); !resumable || path == "" || path == "/" {
			return resumable // The walk below attaches a second client, which slows a sole mount permanently.
		}
		root, err := subdirectory(local.Engine.(*fs.FS), path) // A mount resumes by its path, which may have been renamed.
		return err == nil && root == o.Root
	}})
}

// allowFollowingUntilLeave is allowFollowing until local.Leave is called.
func allowFollowingUntilLeave(local *route.Local, path string, o fuse.Options) {
	end, leave := allowFollowing(local, path, o), local.Leave
	local.Leave = func() {
		end()
		leave()
	}
}
