package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Cluster is some servers, and the host of their clients.
type Cluster struct {
	World   *rig.World
	Servers []*Server
	Clients *rig.Host
	keys    *keys
	keyFile string // of encryption at rest, if it is on
	log     *slog.Logger
}

// Server is a server of the cluster.
type Server struct {
	*rig.Server
	Controller bool
	Disk       string // Disk is the directory of its storage node.
}

const nbdPort = "10809"

// Options say how large a cluster is.
type Options struct {
	Servers     int // each on a host of its own, with a storage node and a gateway
	Controllers int // of them, the first ones
	Log         *slog.Logger
}

// NewCluster makes hosts and servers and joins them to one cluster.
func NewCluster(ctx context.Context, w *rig.World, o Options) (*Cluster, error) {
	c := &Cluster{World: w, log: o.Log}
	var err error
	if c.keys, err = newKeys(w.Path("keys")); err != nil {
		return nil, err
	}
	if os.Getenv("CHAOS_ENCRYPTED") != "" {
		line, _ := crypt.GenerateKey()
		c.keyFile = w.Path("cluster.key")
		if err := os.WriteFile(c.keyFile, []byte(line), 0o600); err != nil {
			return nil, err
		}
	}
	for i := range o.Servers {
		if err := c.join(ctx, fmt.Sprintf("s%d", i+1), i < o.Controllers); err != nil {
			return c, err
		}
	}
	c.Clients, err = w.AddHost("clients")
	return c, err
}

// join makes a host and starts a server on it.
func (c *Cluster) join(ctx context.Context, name string, controller bool) error {
	process, err := c.World.AddServer(name)
	if err != nil {
		return err
	}
	s := &Server{Server: process, Controller: controller, Disk: filepath.Join(process.Dir, "disk")}
	s.Env = []string{
		clockEnv + "=" + s.clockFile(),
		"ATOLL_FOLLOW_AFTER=" + cmp.Or(os.Getenv("CHAOS_FOLLOW_AFTER"), "0"), // Most tests choose the primaries.
		"ATOLL_TEST_FAULTS=1",
	}
	if err := errors.Join(s.SetClock(0), s.addHardware()); err != nil {
		return fmt.Errorf("make server %s: %w", name, err)
	}
	roles := "node,gateway"
	if controller {
		roles = "controller,node,gateway"
	}
	s.Args = []string{"--disk", s.Disk, "--roles", roles, "--nbd", s.Addr + ":" + nbdPort, "--spare", "0", "--memory", "256M", "--s3", s3Addr}
	s.Args = append(s.Args, c.keys.serverFlags()...)
	if c.keyFile != "" {
		s.Args = append(s.Args, "--key-file", c.keyFile)
	}
	begun := time.Now()
	if len(c.Servers) == 0 {
		err = s.Start(ctx)
	} else {
		err = s.Join(ctx, c.Servers[0].Server)
	}
	if err != nil {
		return err
	}
	c.Servers = append(c.Servers, s)
	c.log.Info("server joined", "server", name, "controller", controller, "took", time.Since(begun))
	return nil
}

// Nodes lists the storage nodes as server s sees them.
func (c *Cluster) Nodes(ctx context.Context, s *Server) (nodes []*atollv1.Node, err error) {
	err = s.Call(ctx, func(ctx context.Context, client *api.Client) error {
		list, err := client.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
		if err == nil {
			nodes = list.Nodes
		}
		return err
	})
	return nodes, err
}

// Volume is a volume as the command line shows it.
type Volume struct {
	Name, ServedBy          string
	Replicas, ShortSegments int
	Epoch                   int64
	Open                    bool
}

// Volume asks server s about a volume.
func (c *Cluster) Volume(ctx context.Context, s *Server, name string) (v Volume, err error) {
	ctx, cancel := context.WithTimeout(ctx, rig.AskTime)
	defer cancel()
	return v, s.Ask(ctx, &v, "volume", "info", name)
}

// Owner finds the server that has the volume open.
func (c *Cluster) Owner(ctx context.Context, name string) (*Server, error) {
	var errs []error
	for _, ask := range c.Servers {
		v, err := c.Volume(ctx, ask, name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		for _, s := range c.Servers {
			if at, err := c.Nodes(ctx, s); err == nil && v.ServedBy != "" && processOf(at, s.Disk) == v.ServedBy {
				return s, nil
			}
		}
		errs = append(errs, fmt.Errorf("server %s says that %s is served by %q", ask.Name, name, v.ServedBy))
	}
	return nil, fmt.Errorf("find the owner of %s: %w: %w", name, errNoTarget, errors.Join(errs...))
}

// processOf finds the process that serves a disk, among nodes as that process
// lists them.
func processOf(nodes []*atollv1.Node, disk string) string {
	for _, n := range nodes {
		if n.Path == disk {
			return n.Process
		}
	}
	return ""
}

// Others are the servers that are not among some.
func (c *Cluster) Others(not ...*Server) []*Server {
	var out []*Server
next:
	for _, s := range c.Servers {
		for _, n := range not {
			if s == n {
				continue next
			}
		}
		out = append(out, s)
	}
	return out
}

// Hosts are the hosts of servers.
func Hosts(servers ...*Server) []*rig.Host {
	out := make([]*rig.Host, len(servers))
	for i, s := range servers {
		out[i] = s.Host
	}
	return out
}

// URI is a volume's address at a server.
func (c *Cluster) URI(s *Server, volume string) string {
	return fmt.Sprintf("nbds://%s:%s/%s", s.Addr, nbdPort, volume)
}

// Healthy waits until every server sees every node up and the cluster whole.
func (c *Cluster) Healthy(ctx context.Context, within time.Duration) (time.Duration, error) {
	logged := time.Now()
	return rig.Eventually(ctx, within, "health green at every server", func(ctx context.Context) (err error) {
		defer func() {
			if err != nil && time.Since(logged) > 10*time.Second {
				logged = time.Now()
				c.log.Info("not healthy yet", "err", err)
			}
		}()
		for _, s := range c.Servers {
			nodes, err := c.Nodes(ctx, s)
			if err != nil {
				return err
			}
			up := 0
			for _, n := range nodes {
				if n.Up && n.Condition == "up" {
					up++
				}
			}
			if err := s.Healthy(ctx); err != nil {
				return err
			}
			if up != len(c.Servers) {
				return fmt.Errorf("server %s sees %d of %d nodes up: %v", s.Name, up, len(c.Servers), nodes)
			}
		}
		return nil
	})
}

// Whole waits until no segment of the volumes lacks a copy.
func (c *Cluster) Whole(ctx context.Context, within time.Duration, volumes ...string) (time.Duration, error) {
	return rig.Eventually(ctx, within, "every segment has all its copies", func(ctx context.Context) error {
		for _, name := range volumes {
			v, err := c.Volume(ctx, c.Servers[0], name)
			if err != nil {
				return err
			}
			if v.ShortSegments != 0 {
				return fmt.Errorf("volume %s has %d segments with too few copies", name, v.ShortSegments)
			}
		}
		return nil
	})
}

// Check proves all volumes consistent by reading every copy, through server s,
// and mends what is damaged. Nodes that do not answer are given some time.
func (c *Cluster) Check(ctx context.Context, s *Server) error {
	begun := time.Now()
	for {
		text, err := s.Atoll(ctx, "check", "--read")
		var exit *rig.Exit
		if err == nil {
			c.log.Info("checked", "by", s.Name, "says", strings.Join(strings.Fields(text), " "))
			return nil
		}
		if _, findings, damaged := strings.Cut(text, "\n  damaged "); damaged { // CI's summary shows only an error's first line.
			first, _, _ := strings.Cut(findings, "\n")
			return fmt.Errorf("%s: %w", strings.TrimSpace(first), err)
		}
		if !errors.As(err, &exit) || exit.Code != 7 && exit.Code != 6 || time.Since(begun) > time.Minute {
			return err
		}
		if retry.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// Stop ends every server cleanly.
func (c *Cluster) Stop() error {
	errs := make(chan error, len(c.Servers))
	for _, s := range c.Servers {
		go func() { errs <- s.Stop() }()
	}
	var all []error
	for range c.Servers {
		all = append(all, <-errs)
	}
	return errors.Join(all...)
}

// Logs writes the ends of all servers' logs.
func (c *Cluster) Logs(w io.Writer, lines int) {
	for _, s := range c.Servers {
		fmt.Fprintf(w, "── log of server %s\n%s\n", s.Name, s.Tail(lines))
	}
}
