package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

// Nobody gets a read lease on a file that changes all the time. So one more register is written rarely, and read on a
// mount that is not at the primary.
const (
	registerQuiet = "register-quiet"
	// quietPause is the average pause between its writes.
	quietPause = 4 * time.Second
)

func (r *Registers) leasingMountPoint() string { return r.c.World.Path("leasing-mount") }

// leasingServer returns the server that has the quiet register's mount in this round.
func (r *Registers) leasingServer() *Server {
	others := r.c.Others(r.primary)
	return others[r.round%len(others)]
}

// startQuiet mounts the quiet register, and starts its reader and its writer.
func (r *Registers) startQuiet(ctx context.Context, start func(*registerClient, registerConn)) error {
	at := r.leasingServer()
	if _, err := at.Atoll(ctx, "mount", registerQuiet, r.leasingMountPoint()); err != nil {
		return err
	}
	r.leasing = at
	others := r.c.Others(at)
	writer := others[rand.N(len(others))]
	start(&registerClient{name: "the mount of " + at.Name, medium: registerQuiet}, &mountConn{path: fmt.Sprint(r.leasingMountPoint(), "/", r.round)})
	start(&registerClient{name: "the writer at " + writer.Name, medium: registerQuiet, writer: true}, r.conn(registerQuiet, writer))
	return nil
}

// unmountQuiet removes the last round's mount of the quiet register, if there is one.
func (r *Registers) unmountQuiet(ctx context.Context) (err error) {
	if r.leasing != nil {
		_, err = r.leasing.Atoll(ctx, "umount", "--force", r.leasingMountPoint())
		r.leasing = nil
	}
	return err
}
