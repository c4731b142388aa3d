package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// endedRight is access that a backup and a snapshot have, and that the operator has ended since.
type endedRight struct {
	what string
	use  func(at *machine) error
	end  func(root *api.Client) error // It can be repeated, also in a catalog that is older than the right.
}

// withRight gives a right, calls save, and ends the right. Its kind follows from the number of the episode.
func (w *world) withRight(save func()) {
	first, n := w.machines[0], len(w.endedRights)
	root, name := first.process.api, fmt.Sprint("leaver", n)
	w.must("create a user", errorOf(call(w, root.Users.CreateUser, &atollv1.CreateUserRequest{Name: name, Password: "first"})))
	r := endedRight{use: func(at *machine) error {
		return w.asUser(at, name, func(c *api.Client) error { return errorOf(ask(w, c.Users.ListUsers, &atollv1.ListUsersRequest{})) })
	}}
	switch (int(w.seed%4) + n) % 4 {
	case 0:
		r.what, r.end = "the account", func(root *api.Client) error {
			return unlessAbsent(call(w, root.Users.DeleteUser, &atollv1.DeleteUserRequest{Name: name}))
		}
	case 1:
		r.what, r.end = "the password", func(root *api.Client) error {
			return unlessAbsent(call(w, root.Users.UpdateUser, &atollv1.UpdateUserRequest{Name: name, Password: new("second")}))
		}
	case 2:
		r = w.giveGrant(root, name)
	default:
		r = w.giveKey(root, name)
	}
	r.what += " of " + name
	w.must("use "+r.what, r.use(first))
	save()
	w.must("end "+r.what, r.end(root))
	w.endedRights = append(w.endedRights, r)
}

func (w *world) asUser(at *machine, name string, use func(*api.Client) error) error {
	c, err := api.NewClient("unix:"+at.process.server.Socket(), api.Credential{User: name, Password: "first"}, nil)
	w.must("connect to the API", err)
	defer c.Close()
	c.DialThrough(at.net)
	return use(c)
}

func (w *world) giveGrant(root *api.Client, name string) endedRight {
	path := "for-" + name
	w.must("create a directory", errorOf(call(w, root.Names.MakeDirectory, &atollv1.MakeDirectoryRequest{Path: path})))
	w.must("grant", errorOf(call(w, root.Names.SetGrant, &atollv1.SetGrantRequest{Path: path, User: name, Access: "read"})))
	return endedRight{
		what: "the grant",
		use: func(at *machine) error {
			return w.asUser(at, name, func(c *api.Client) error {
				return errorOf(ask(w, c.Names.GetEntry, &atollv1.GetEntryRequest{Path: path}))
			})
		},
		end: func(root *api.Client) error {
			return unlessAbsent(call(w, root.Names.SetGrant, &atollv1.SetGrantRequest{Path: path, User: name, Access: "none"}))
		},
	}
}

func (w *world) giveKey(root *api.Client, name string) endedRight {
	key, err := call(w, root.S3.CreateAccessKey, &atollv1.CreateAccessKeyRequest{User: name})
	w.must("create an access key", err)
	return endedRight{
		what: "the access key",
		use: func(at *machine) error {
			ctx, cancel := context.WithTimeout(w.ctx, requestLimit)
			defer cancel()
			c, _ := dialS3(ctx, at, "")
			defer c.Close()
			r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s3Addr+"/", nil)
			w.must("list the buckets", err)
			r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
			reply, err := c.(s3Connection).transport.RoundTrip(signer.SignV4(*r, key.Key.Id, key.Secret, "", "us-east-1"))
			if err != nil {
				return err
			}
			if reply.Body.Close(); reply.StatusCode != http.StatusOK {
				return errors.New(reply.Status)
			}
			return nil
		},
		end: func(root *api.Client) error {
			return unlessAbsent(call(w, root.S3.RevokeAccessKey, &atollv1.RevokeAccessKeyRequest{Id: key.Key.Id}))
		},
	}
}

// reviewAccess is what the operator does before resuming. No ended right works until then.
func (w *world) reviewAccess() {
	w.checkEndedRights()
	for _, r := range w.endedRights {
		w.within(w.plan.recovery, "end "+r.what+" again", func() error { return r.end(w.api()) })
	}
}

func (w *world) checkEndedRights() {
	for _, at := range filter(w.gateways(), (*machine).serves) {
		for _, r := range w.endedRights {
			if r.use(at) == nil {
				w.failf("%s works again at %v", r.what, at)
			}
		}
	}
}
