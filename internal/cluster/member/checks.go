package member

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

const (
	problemPortBlocked = "controller-port-blocked"

	controllerCheckEvery = 5 * time.Second
	portDialTimeout      = 2 * time.Second
)

// ControllerProblems returns what this server has found wrong with the controllers.
func (s *Membership) ControllerProblems() []catalog.Problem {
	if problems := s.etcdAccess.problems.Load(); problems != nil {
		return *problems
	}
	return nil
}

// watchController runs the checks of the etcd member and its peers until stop is called.
func (s *Membership) watchController() (stop func()) {
	s.etcdAccess.problems.Store(new(s.newerCatalogs()))
	var suspects []catalog.Problem
	stopPorts := periodic.Tick(controllerCheckEvery, func(ctx context.Context) {
		// A controller that stops or restarts its member fails one check, but not two in a row.
		earlier := suspects
		suspects = s.blockedPorts(ctx)
		confirmed := slices.DeleteFunc(slices.Clone(suspects), func(p catalog.Problem) bool { return !slices.Contains(earlier, p) })
		s.etcdAccess.problems.Store(new(append(confirmed, s.newerCatalogs()...)))
	})
	stopHistory := periodic.Tick(historyEvery, newHistoryCheck(s).step)
	return func() {
		stopPorts()
		stopHistory()
	}
}

// blockedPorts finds the other controllers that answer at their port for servers, but not at etcd's. Raft
// goes on over the connections that such a member makes itself, so only the next change of members would fail.
func (s *Membership) blockedPorts(ctx context.Context) []catalog.Problem {
	if s.etcdAccess.member() == nil {
		return nil
	}
	var others []catalog.Process
	for _, p := range s.cat.State().Processes {
		if p.Member != s.home.ID() && p.Wire != "" && slices.Contains(p.Roles, ControllerRole) {
			others = append(others, p)
		}
	}
	slices.SortFunc(others, func(a, b catalog.Process) int { return strings.Compare(a.Wire, b.Wire) })
	problems := make([]catalog.Problem, len(others))
	var wg sync.WaitGroup
	for i, p := range others {
		wg.Go(func() {
			peer := listen.PortAfter(p.Wire, 1)
			if s.identify(ctx, peer, portDialTimeout).member != p.Member && s.identify(ctx, p.Wire, portDialTimeout).member == p.Member {
				problems[i] = catalog.Problem{
					Code: problemPortBlocked, Severity: catalog.SeverityDegraded, Object: peer,
					Text: fmt.Sprintf("controller %s does not answer at etcd's peer port %s", p.Host, peer),
					Fix:  "open that TCP port (the port of --listen plus 2) to all other controllers",
				}
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(problems, func(p catalog.Problem) bool { return p.Code == "" })
}
