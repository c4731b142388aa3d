package catalog

import "cmp"

// ServerHost returns the host of a server, running or not, or "" if the state has no trace of it.
func (st *State) ServerHost(member string) string {
	if member == "" {
		return ""
	}
	if host := st.Certificates["server/"+member].Host; host != "" {
		return host
	}
	for _, n := range st.Nodes {
		if n.Member == member {
			return n.Host
		}
	}
	return ""
}

// ServerName returns the name that commands know a server by: its host, or its ID if it shares the host.
func (st *State) ServerName(member string) string {
	host := st.ServerHost(member)
	for _, c := range st.Certificates {
		if c.Server != "" && c.Server != member && c.Host == host && c.Revoked.IsZero() {
			return member
		}
	}
	return cmp.Or(host, member)
}
