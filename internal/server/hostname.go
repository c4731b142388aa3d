package server

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/member"
)

// This file decides a server's host: the name of its failure domain, which placement, status and commands use.
// Without the setting "host", running servers have the same host if and only if they have the same host name
// and boot ID. Clones of an image share all else, including /etc/machine-id. The data directory remembers the
// host, so that it outlasts the boot ID.

const (
	// hostFile, in the data directory, holds a hostRecord.
	hostFile = "host.json"
	// rebootWait outlasts the sessions of an earlier boot, even if an election in etcd has extended them.
	rebootWait = 3 * atoll.LeaseTTL
	// maxHostTries bounds how often a server chooses again because another has chosen at the same moment.
	maxHostTries = 10
	hostRetry    = 200 * time.Millisecond
)

// hostRecord is the host that a server has chosen, and the machine on which it did.
type hostRecord struct {
	Host    string          `json:"host"`
	Machine catalog.Machine `json:"machine"`
}

// openHostSession opens a session for self, with its host filled in.
func (s *Server) openHostSession(ctx context.Context, self catalog.Process) (*catalog.Session, error) {
	if s.cfg.Host != "" {
		self.Host = s.cfg.Host
		return s.membership.OpenSoleSession(ctx, self)
	}
	self.Machine = catalog.Machine{Name: s.opts.Machine.Hostname, Boot: s.opts.Machine.BootID}
	last := s.lastHost()
	if last.Machine.Boot != "" && last.Machine != self.Machine {
		s.awaitEndOfBoot(ctx, last.Machine)
	}
	for try := 1; ; try++ {
		self.Host = chooseHost(s.otherServers(), self.Machine, last)
		sess, err := s.membership.OpenSoleSession(ctx, self)
		if err != nil {
			return nil, err
		}
		// Of two servers that choose concurrently, the one whose session is later sees the other's.
		if try == maxHostTries || !slices.ContainsFunc(s.otherServers(), func(p catalog.Process) bool { return member.HostsConflict(self, p) }) {
			s.rememberHost(hostRecord{self.Host, self.Machine}, last)
			return sess, nil
		}
		if err := sess.Close(ctx); err != nil {
			return nil, fmt.Errorf("give up the host name %s, which another machine has taken: %w", self.Host, err)
		}
		if err := retry.Sleep(ctx, rand.N(time.Duration(try)*hostRetry)); err != nil { // The other may try again too.
			return nil, fmt.Errorf("choose a host name: %w", err)
		}
	}
}

// chooseHost returns the host of a server on a machine, given the other running servers.
func chooseHost(others []catalog.Process, machine catalog.Machine, last hostRecord) string {
	name := machine.Name
	if last.Machine.Name == machine.Name && last.Host != "" {
		name = last.Host
	}
	if machine.Boot == "" {
		return name
	}
	var siblings []string
	taken := false
	for _, p := range others {
		if p.Machine == machine {
			siblings = append(siblings, p.Host)
		} else if p.Host == name && p.Machine.Boot != "" && p.Machine.Boot != machine.Boot {
			taken = true
		}
	}
	switch {
	case len(siblings) > 0:
		return slices.Min(siblings)
	case taken:
		return member.DistinctHost(machine)
	}
	return name
}

func (s *Server) otherServers() (others []catalog.Process) {
	for _, p := range s.cat.State().Processes {
		if p.Member != s.home.ID() {
			others = append(others, p)
		}
	}
	return others
}

// awaitEndOfBoot waits for the sessions of this server's last machine to end, since they would pass for another
// machine's. They stay if the data directory has moved to another machine.
func (s *Server) awaitEndOfBoot(ctx context.Context, last catalog.Machine) {
	ctx, cancel := context.WithTimeout(ctx, rebootWait)
	defer cancel()
	for slices.ContainsFunc(s.otherServers(), func(p catalog.Process) bool { return p.Machine == last }) {
		if retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return
		}
	}
}

// lastHost returns the record of the last start, or a zero one.
func (s *Server) lastHost() (last hostRecord) {
	text, err := os.ReadFile(s.home.Path(hostFile))
	if err != nil || json.Unmarshal(text, &last) != nil {
		return hostRecord{} // The server chooses as a new one does.
	}
	return last
}

func (s *Server) rememberHost(chosen, last hostRecord) {
	if chosen == last {
		return
	}
	if chosen.Host != last.Host && chosen.Host != chosen.Machine.Name {
		s.log.Warn("another machine has this host name; using a distinct one", "name", chosen.Machine.Name, "host", chosen.Host)
	}
	text, err := json.Marshal(chosen)
	if err == nil {
		err = host.WriteFile(s.home.Path(hostFile), append(text, '\n'))
	}
	if err != nil {
		s.log.Warn("host not recorded; the next start may choose another name", "host", chosen.Host, "err", err)
	}
}
