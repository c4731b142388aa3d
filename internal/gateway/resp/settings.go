package resp

import (
	"maps"
	"time"
)

// Settings that change what commands do hold for all servers, since a command runs at its
// database's primary. Links carry them (links.go).

// sharedSetting is a value of such a setting. All servers take the one with the highest stamp.
type sharedSetting struct {
	stamp int64
	value string
}

// scriptFlush is no setting of CONFIG. Its stamp is the time of the last SCRIPT FLUSH.
const scriptFlush = "script-flush"

func isShared(name string) bool {
	switch name {
	case "notify-keyspace-events", "lua-time-limit", "proto-max-bulk-len", "stream-node-max-entries", scriptFlush:
		return true
	}
	return false
}

// changeSetting sets a value that has been checked.
func (s *Server) changeSetting(name, value string) {
	if !isShared(name) {
		s.config[name] = value
		return
	}
	s.takeSetting(name, sharedSetting{max(time.Now().UnixNano(), s.started.UnixNano(), s.shared[name].stamp+1), value})
}

// takeSetting applies a shared setting unless it is outdated, and passes it on, also to servers that start later.
func (s *Server) takeSetting(name string, setting sharedSetting) {
	if !isShared(name) || setting.stamp <= s.shared[name].stamp {
		return
	}
	s.shared[name] = setting
	if name != scriptFlush {
		s.config[name] = setting.value
	}
	switch name {
	case scriptFlush:
		if setting.stamp >= s.started.UnixNano() {
			s.scripts.flush()
		}
	case "notify-keyspace-events":
		s.events = setting.value
	case "proto-max-bulk-len":
		s.maxBulk = int(min(max(parseMeasure(setting.value), 1<<20), maxRequest))
		for _, c := range s.l.conns {
			c.limits()
		}
	}
	if set := s.linksOf(s.o.Trusted); set != nil {
		set.setShared(maps.Clone(s.shared))
	}
}
