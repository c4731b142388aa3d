package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/crypt"
	"github.com/atollstore/atoll/internal/retry"
)

// Cluster is some servers, and the host of their clients.
type Cluster struct {
	World   *World
	Servers []*Server
	Clients *Host
	keys    *keys
	keyFile string // of encryption at rest, if it is on
	log     *slog.Logger
}

// Options say how large a cluster is.
type Options struct {
	Servers     int // each on a host of its own, with a storage node and a gateway
	Controllers int // of them, the first ones
	Log         *slog.Logger
}

// NewCluster makes hosts and servers and joins them to one cluster.
func NewCluster(ctx context.Context, w *World, o Options) (*Cluster, error) {
	c := &Cluster{World: w, log: o.Log}
	var err error
	if c.keys, err = newKeys(w.path("keys")); err != nil {
		return nil, err
	}
	if os.Getenv("CHAOS_ENCRYPTED") != "" {
		line, _ := crypt.GenerateKey()
		c.keyFile = w.path("cluster.key")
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
	h, err := c.World.AddHost(name)
	if err != nil {
		return err
	}
	s := &Server{Host: h, Controller: controller, dir: c.World.path(name)}
	s.Disk = filepath.Join(s.dir, "disk")
	if err := errors.Join(os.MkdirAll(s.dir, 0o700), s.SetClock(0)); err != nil {
		return fmt.Errorf("make server %s: %w", name, err)
	}
	if !c.World.onDisk {
		if err := mountDisk(s.Disk); err != nil {
			return fmt.Errorf("make server %s: %w", name, err)
		}
	}
	logs := s.dir
	if dir := os.Getenv("CHAOS_LOGS"); dir != "" {
		logs = dir
	}
	f, err := os.Create(filepath.Join(logs, name+".log"))
	if err != nil {
		return fmt.Errorf("make server %s: %w", name, err)
	}
	s.log = &logFile{f: f}
	roles := "node,gateway"
	if controller {
		roles = "controller,node,gateway"
	}
	s.args = []string{"server", "--data", filepath.Join(s.dir, "d"), "--disk", s.Disk, "--roles", roles, "--host", name,
		"--listen", s.API(), "--nbd", h.Addr + ":" + nbdPort, "--spare", "0", "--memory", "256M", "--log-level", logLevel()}
	s.args = append(s.args, c.keys.serverFlags()...)
	if servesS3(ctx, c.World.Program) {
		s.args = append(s.args, "--s3", s3Addr)
	}
	if c.keyFile != "" {
		s.args = append(s.args, "--key-file", c.keyFile)
	}
	if len(c.Servers) > 0 {
		first := c.Servers[0]
		token, err := first.Atoll(ctx, "token", "create", "-q")
		if err != nil {
			return err
		}
		s.joining = []string{"--join", first.API(), "--token", strings.TrimSpace(token)}
	}
	begun := time.Now()
	if err := s.Start(ctx); err != nil {
		return err
	}
	s.joining = nil
	c.Servers = append(c.Servers, s)
	c.log.Info("server joined", "server", name, "controller", controller, "took", time.Since(begun))
	return nil
}

// askTime is how long a server may take to answer a question. One that is cut
// off does not.
const askTime = 10 * time.Second

// call runs fn with a client of the server's API. That is much cheaper than a command.
func (s *Server) call(ctx context.Context, fn func(context.Context, *api.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	c, err := api.NewClient(s.socket(), api.Credential{}, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(ctx, c)
}

// healthy fails unless the server's status is HEALTHY.
func (s *Server) healthy(ctx context.Context) error {
	return s.call(ctx, func(ctx context.Context, c *api.Client) error {
		status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		if err == nil && status.Health != "healthy" {
			err = fmt.Errorf("server %s says %s: %s", s.Name, status.Health, strings.Join(status.Reasons, "; "))
		}
		return err
	})
}

// Nodes lists the storage nodes as server s sees them.
func (c *Cluster) Nodes(ctx context.Context, s *Server) (nodes []*atollv1.Node, err error) {
	err = s.call(ctx, func(ctx context.Context, client *api.Client) error {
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
	ctx, cancel := context.WithTimeout(ctx, askTime)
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
func Hosts(servers ...*Server) []*Host {
	out := make([]*Host, len(servers))
	for i, s := range servers {
		out[i] = s.Host
	}
	return out
}

// URI is a volume's address at a server.
func (c *Cluster) URI(s *Server, volume string) string {
	return fmt.Sprintf("nbds://%s:%s/%s", s.Addr, nbdPort, volume)
}

// Eventually repeats ok until it returns nil, and returns how long that took or
// the last error.
func Eventually(ctx context.Context, within time.Duration, what string, ok func(context.Context) error) (time.Duration, error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	var last error
	for {
		err := ok(ctx)
		if err == nil {
			return time.Since(begun), nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		if retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return time.Since(begun), fmt.Errorf("not within %v: %s: %w", within, what, last)
		}
	}
}

// Healthy waits until every server sees every node up and the cluster whole.
func (c *Cluster) Healthy(ctx context.Context, within time.Duration) (time.Duration, error) {
	logged := time.Now()
	return Eventually(ctx, within, "health green at every server", func(ctx context.Context) (err error) {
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
			if err := s.healthy(ctx); err != nil {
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
	return Eventually(ctx, within, "every segment has all its copies", func(ctx context.Context) error {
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
		var exit *Exit
		if err == nil {
			c.log.Info("checked", "by", s.Name, "says", strings.Join(strings.Fields(text), " "))
			return nil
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

// logLevel is what the servers log.
func logLevel() string {
	if l := os.Getenv("CHAOS_LOG_LEVEL"); l != "" {
		return l
	}
	return "info"
}
