package listen

// Login is an operator's choice of whether a gateway's clients must authenticate.
type Login int

// A login is required on addresses other than loopback (the default), always, or never.
const (
	LoginBeyondLoopback Login = iota
	LoginAlways
	LoginNever
)

// Policy is what clients must do before they are served.
type Policy struct {
	TLS   bool // TLS requires clients to encrypt.
	Login bool // Login requires authentication. Without it, a client is trusted to be who the protocol says.
}

// PolicyFor returns the policy of a gateway that listens on addrs, as they are configured.
// Every address but loopback needs TLS, and a login unless the operator has chosen otherwise.
// That includes "unix:/path", since nothing is known of who can reach the file.
func PolicyFor(login Login, addrs ...string) Policy {
	exposed := false
	for _, addr := range addrs {
		exposed = exposed || !Loopback(addr)
	}
	return Policy{TLS: exposed, Login: login == LoginAlways || login == LoginBeyondLoopback && exposed}
}
