package resp

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/formats/lua"
	"github.com/atollstore/atoll/internal/medium/db"
)

// These constants limit the interpreters that are kept between scripts.
const (
	maxMachines  = 256
	machineSlack = 2 << 20 // An interpreter may seem to grow by this much before it is measured.
)

// machine is the interpreter of one user for one database. Scripts can leave things in it, such
// as the settings of cjson and the variables of libraries, so users never share one.
type machine struct {
	server *Server
	state  *lua.State
	idle   int // idle is the memory use that was last measured between scripts.

	scriptGlobals, functionGlobals, loaderGlobals *lua.Table

	run      scriptRun
	args     [][]byte // Commands reuse these buffers for their arguments.
	argBytes []byte
}

type machineKey struct {
	db   *db.DB
	user string
}

// scriptRun is the script that a machine runs.
type scriptRun struct {
	tx       *db.Tx
	readOnly bool
	function bool     // function is false for EVAL.
	loading  *library // While a library is being loaded, commands are refused.

	client   *conn // client runs the script's commands. It is nil between scripts.
	started  time.Time
	paused   time.Duration
	limit    time.Duration
	pausable bool  // The script no longer needs the request, which is in the loop's buffer.
	stop     error // If set, the script stops with this error after its pause.
	memory   int   // memory is the last measured use.
	claim    budget.Claim
	grew     bool                                    // The script has run a command that needs space.
	began    bool                                    // Something may have changed, so a lack of space rolls everything back.
	counted  *lua.Table                              // This is the last error that redis.call has raised for a command.
	fault    any                                     // fault is the value with which a command panicked.
	records  struct{ before, estimate, charged int } // See countRecords.
}

// machine returns a free interpreter for a client and its database.
func (r *scripts) machine(c *conn) *machine {
	key := machineKey{c.db.DB, c.user}
	if m := r.machines[key]; m != nil && m.run.client == nil {
		return m
	}
	m := &machine{server: r.s}
	m.state = lua.NewState(lua.Options{
		MemoryLimit: r.s.caches.scriptLimit(),
		OnMemory:    m.measured,
		Interrupt:   &c.l.jobs.tick,
		OnInterrupt: m.interrupted,
	})
	_ = m.state.Run(m.openGlobals) // The next run would return the error again.
	r.machines[key] = m
	r.trim(m)
	return m
}

// trim drops the machines of closed databases, and others until the rest is within the limits. keep may be nil.
func (r *scripts) trim(keep *machine) {
	count, bytes := 0, 0
	r.dropMachines(func(key machineKey, m *machine) bool {
		if m == keep || m.run.client != nil {
			return false
		}
		if key.db.Err() != nil || count == maxMachines || bytes+m.state.Memory() > r.s.caches.machineLimit() {
			return true
		}
		count, bytes = count+1, bytes+m.state.Memory()
		return false
	})
	if r.machineBytes = bytes; keep != nil {
		r.machineBytes += keep.state.Memory()
	}
}

func (r *scripts) dropMachines(drop func(machineKey, *machine) bool) {
	maps.DeleteFunc(r.machines, func(key machineKey, m *machine) bool {
		dropped := drop(key, m)
		if l := r.libs[key.db]; dropped && l != nil && l.vm == m {
			delete(r.libs, key.db)
		}
		return dropped
	})
}

// protected runs body within the limits of scripts. It returns the error that the script has
// raised; or an error if the script was stopped, and may have done half of its work.
func (m *machine) protected(c *conn, run scriptRun, body func(s *lua.State)) (raised *lua.Error, err error) {
	r, s := &m.server.scripts, m.state
	limit := parseMeasure(m.server.config["lua-time-limit"])
	if limit <= 0 {
		limit = scriptDefaults
	}
	m.run = run
	m.run.started, m.run.limit = time.Now(), time.Duration(min(limit, 1<<40))*time.Millisecond
	m.run.records.before, m.run.records.estimate = run.tx.MemoryEstimate(), run.tx.MemoryEstimate()
	m.run.claim = c.mem.share.Claim()
	m.run.client = &conn{l: c.l, fd: -1, in: true, used: [2]*db.DB{c.db.DB}, db: c.db, dbName: c.dbName, user: c.user, known: true, proto: 2, tracker: c.tracker,
		clientAddr: c.clientAddr, multi: &multi{running: true}, parser: parser{limit: c.parser.limit}, maxReply: m.server.caches.scriptLimit() / 2}
	if j := c.l.jobs.current; j != nil {
		j.script = &m.run
	}
	random, known := r.random[c.user]
	if !known {
		random = lua.NewRandom()
	}
	s.Random = random

	err = s.Run(func() {
		if j := c.l.jobs.current; j != nil && run.loading == nil {
			s.Retain(j.messageBytes) // Earlier scripts of the transaction published these messages.
		}
		body(s)
	})
	if s.Random != random {
		r.random[c.user] = s.Random
	}
	if errors.As(err, &raised) {
		err = nil
	}
	grown := err == nil && s.Memory() > m.idle+m.idle/2+machineSlack
	if grown {
		err = s.Run(s.Collect)
		m.idle = s.Memory()
	}
	m.run.claim.Release()
	m.run.client, m.run.tx, m.run.loading = nil, nil, nil
	if err != nil {
		r.dropMachines(func(_ machineKey, other *machine) bool { return other == m })
	} else if grown {
		r.trim(m)
	}
	switch {
	case m.run.fault != nil:
		panic(m.run.fault)
	case errors.Is(err, lua.ErrMemory):
		err = fmt.Errorf("the script used more than %d MB and was stopped; nothing of it was done", m.server.caches.scriptLimit()>>20)
	case errors.Is(err, lua.ErrInternal):
		m.server.log.Error("internal error in a script; please report it", "err", err)
	}
	return raised, err
}

// measured claims the memory of the running script. Scripts of several databases may be under way,
// and one limit holds for all: beyond it, the largest is stopped.
func (m *machine) measured(used, allowed int) error {
	m.run.memory = used
	for limit := m.server.caches.scriptLimit(); ; {
		largest, total := &m.run, used
		for _, j := range m.server.l.jobs.paused {
			if other := j.script; other.stop == nil {
				total += other.memory
				if other.memory > largest.memory {
					largest = other
				}
			}
		}
		if total <= limit {
			break
		}
		largest.stop = fmt.Errorf("the scripts under way used more than %d MB together, and this one was stopped; nothing of it was done", limit>>20)
		if largest == &m.run {
			return largest.stop
		}
	}
	m.run.claim.Set(int64(max(allowed-m.idle, 0)))
	return nil
}

// interrupted is called every few milliseconds while a script runs. It lets other clients have the
// loop, and returns an error if the script is to stop.
func (m *machine) interrupted() error {
	run, jobs := &m.run, &m.server.l.jobs
	if run.client == nil || !run.pausable {
		return nil
	}
	if jobs.sliceOver() {
		if jobs.draining {
			return atoll.ErrClosed
		}
		if jobs.pausedScripts(run.client.user) >= maxPausedScripts {
			return atoll.ErrBusy
		}
		before := time.Now()
		jobs.pause()
		run.paused += time.Since(before)
	}
	switch elapsed := time.Since(run.started); {
	case run.stop != nil:
		return run.stop
	case elapsed-run.paused > run.limit || elapsed > maxStretch*run.limit:
		return fmt.Errorf("the script ran for more than lua-time-limit (%d ms) and was stopped; nothing of it was done", run.limit.Milliseconds())
	}
	jobs.startTick()
	return run.client.db.DB.Err()
}
