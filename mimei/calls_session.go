package mimei

// Login begins a session: of a guest, with a passport, or with name and password,
// which "byname" may follow.
func (c *Client) Login(pa ...string) (*LoginReply, error) {
	return ask[*LoginReply](c, "Login", flat(pa)...)
}

// Logout ends a session with its handles, transactions and temporary files.
func (c *Client) Logout(sid string, info ...string) error {
	return tell(c, "Logout", flat(info, sid)...)
}

// SessionInfo describes a session.
func (c *Client) SessionInfo(sid string) (*SessionInfo, error) {
	return ask[*SessionInfo](c, "SessionInfo", sid)
}

// Register makes a user of name, password and email, or of a map with these as
// JSON, and returns the uid. Only administrators may: by the server's own socket,
// or with their session as the fourth argument, "sid" in the map.
func (c *Client) Register(par ...string) (string, error) {
	return ask[string](c, "Register", flat(par)...)
}

// LoginWithPPT begins a session with a passport.
func (c *Client) LoginWithPPT(ppt string) (*LoginReply, error) {
	return ask[*LoginReply](c, "LoginWithPPT", ppt)
}

// SignPPT makes a passport of the session's user that holds for some hours, with
// names and values of the caller's; "App" names an application, which counts for its
// author and for administrators. With a "CertFor" other than "Self" the sessions of the
// passport are no administrator's, and sign none.
func (c *Client) SignPPT(sid string, m map[string]string, period int) (string, error) {
	return ask[string](c, "SignPPT", sid, m, period)
}

// RequestService tells what the user of a passport may ask of this cluster.
func (c *Client) RequestService(ppt string) (map[string]map[string]string, error) {
	return ask[map[string]map[string]string](c, "RequestService", ppt)
}

// GetVar tells something about a medium or the place. Names are
//
//	mminfo MID      what a medium is
//	mmversions MID  its versions, oldest first
//	mmrights MID    the rights of its members, and under "" those of the groups
//	stat MID        bytes that each version shows and alone holds
//	ver, hostid, nodeid, nodes   the program, the cluster, this server, all servers
//	ppt HOURS, context_ppt       a passport; only by the server's own socket
func (c *Client) GetVar(sid, name string, args ...string) (any, error) {
	return c.Call("GetVar", flat(args, sid, name)...)
}

// GetVarByContext is GetVar with named arguments: arg0, arg1…
func (c *Client) GetVarByContext(sid, name string, mapOpt ...map[string]string) (any, error) {
	return c.Call("GetVarByContext", flat(mapOpt, sid, name)...)
}
