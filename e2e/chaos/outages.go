package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// undo ends a fault.
type undo = func(context.Context) error

// Duration draws how long a fault lasts in the long run. Stalls and lost quorums
// outlast every lease and every wait for one.
func (n *Nemesis) Duration(name string) time.Duration {
	between := func(low, high time.Duration) time.Duration {
		return low + time.Duration(n.rng.Int64N(int64(high-low)))
	}
	switch name {
	case "close the data port", "isolate the primary", "cut the primary one way", "cut the primary in part",
		"cut from etcd's leader", "drop large packets", "hung disk":
		return between(23*time.Second, 30*time.Second) // Status is judged only after 20 s.
	case "stall a primary", "stall all", "lose quorum":
		return between(15*time.Second, 30*time.Second)
	case "hover at the brim":
		return between(time.Minute, 3*time.Minute)
	}
	return between(500*time.Millisecond, 8500*time.Millisecond)
}

// stallPrimary stops the primary of one of the load's media.
func (n *Nemesis) stallPrimary(ctx context.Context) (string, undo, error) {
	medium := []string{writebackVolume, fileSystem, database}[n.rng.IntN(3)]
	what, end, err := n.halt(n.c.Owner(ctx, medium))
	return what + ", the primary of " + medium, end, err
}

// stallAll stops every server, so that none can take over from another.
func (n *Nemesis) stallAll(context.Context) (string, undo, error) {
	signal := func(sig syscall.Signal) {
		for _, s := range n.c.Servers {
			s.Signal(sig)
		}
	}
	signal(syscall.SIGSTOP)
	return "SIGSTOP of all", func(context.Context) error {
		signal(syscall.SIGCONT)
		return nil
	}, nil
}

// loseQuorum kills all controllers but one.
func (n *Nemesis) loseQuorum(context.Context) (string, undo, error) {
	controllers := n.c.controllers()
	n.rng.Shuffle(len(controllers), func(i, j int) { controllers[i], controllers[j] = controllers[j], controllers[i] })
	for _, s := range controllers[1:] {
		s.Kill()
	}
	return "SIGKILL of " + names(controllers[1:]), n.startAll, nil
}

// rollingRestart stops and starts one server after the other, as an upgrade does.
func (n *Nemesis) rollingRestart(ctx context.Context) (string, undo, error) {
	for _, i := range n.rng.Perm(len(n.c.Servers)) {
		if err := errors.Join(n.c.Servers[i].Stop(), n.c.StartAll(ctx)); err != nil {
			return "", nil, err
		}
	}
	return "every server restarted in turn", n.startAll, nil
}

// missingDisk restarts a server with an empty directory where its disk belongs,
// as after a failed mount. It may refuse to start or go on without the disk, but
// must not store anything there.
func (n *Nemesis) missingDisk(ctx context.Context) (string, undo, error) {
	s := n.any(n.c.Servers)
	s.Kill()
	if err := mountDisk(s.Disk); err != nil {
		return "", nil, err
	}
	what := s.Name + " started without its disk"
	if s.Start(ctx) != nil {
		what = s.Name + " refused to start without its disk"
		s.ForgetExit()
	}
	return what, func(ctx context.Context) error {
		s.Kill()
		found, err := os.ReadDir(s.Disk)
		if err == nil && len(found) > 0 {
			err = fmt.Errorf("server %s wrote %v into the empty directory", s.Name, found)
		}
		return errors.Join(err, unix.Unmount(s.Disk, unix.MNT_DETACH), n.c.StartAll(ctx))
	}, nil
}
