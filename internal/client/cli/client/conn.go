package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// App is one run of the command line: its streams and the global flags.
type App struct {
	In  io.Reader
	Out io.Writer
	Err io.Writer

	shared *sharedClient // shared is set during OneConnection.

	// Memory, if set, passes what one client has learned of the cluster's servers to the next.
	Memory *failover.Memory

	Server     string
	TokenFile  string
	user       string // user is empty to act as root, through the token or the socket.
	asked      string // asked is the password that was typed at the prompt.
	Output     string
	format     string // format is rbd's spelling of Output.
	exact      bool
	Quiet      bool
	noProgress bool

	passwordFile string
	passwords    passwordCache
	CAFile       string
	Timeout      time.Duration
	timeoutFlag  *pflag.Flag
}

// AddFlags declares the global flags on the root command.
func (a *App) AddFlags(root *cobra.Command) {
	f := root.PersistentFlags()
	f.StringVar(&a.Server, "server", os.Getenv("ATOLL_SERVER"), "server addresses, separated by commas: unix:/path, host:port or URL; default: the local server (env ATOLL_SERVER)")
	f.StringVar(&a.TokenFile, "token-file", os.Getenv("ATOLL_TOKEN_FILE"), "file with the credential for a server on TCP (env ATOLL_TOKEN_FILE, or ATOLL_TOKEN)")
	f.StringVar(&a.user, "user", os.Getenv("ATOLL_USER"), "act as this user instead of root; the password is read from ATOLL_PASSWORD or prompted for (env ATOLL_USER)")
	f.StringVar(&a.passwordFile, "password-file", os.Getenv("ATOLL_PASSWORD_FILE"), "file with the password of --user (env ATOLL_PASSWORD_FILE)")
	f.StringVar(&a.CAFile, "ca-file", os.Getenv("ATOLL_CA_FILE"), "CA certificate (PEM) to verify an https server; not needed with a credential (env ATOLL_CA_FILE)")
	f.StringVarP(&a.Output, "output", "o", "table", "output format: table, json or jsonl")
	f.StringVar(&a.format, "format", "", "output format in rbd's spelling: plain or json")
	_ = f.MarkHidden("format") // This fails only for an unknown flag.
	f.BoolVarP(&a.exact, "exact", "p", false, "print sizes in exact bytes")
	f.BoolVarP(&a.Quiet, "quiet", "q", false, "suppress progress and hints")
	f.BoolVar(&a.noProgress, "no-progress", false, "suppress progress")
	DurationVar(f, &a.Timeout, "timeout", 60*time.Second, "how long to wait for the server without progress")
	a.timeoutFlag = f.Lookup("timeout")
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		a.askForLosses(cmd)
		format := a.format
		if format == "plain" {
			format = "table"
		}
		if format != "" && f.Changed("output") && format != a.Output {
			return Usagef("--format %s cannot be combined with --output %s", a.format, a.Output)
		}
		if format != "" {
			a.Output = format
		}
		switch a.Output {
		case "table", "json", "jsonl":
			return nil
		}
		return UsageError{fmt.Errorf("unknown output %q; want table, json or jsonl", a.Output)}
	}
}

// Dial connects to the server that the flags name, or to the one running here.
func (a *App) Dial() (*api.Client, error) {
	dial, token, err := a.dialer()
	if err != nil {
		return nil, err
	}
	cred := api.Credential{Token: token}
	if cred.User, cred.Password, err = a.login(dial); err != nil {
		return nil, err
	}
	return dial(cred)
}

// RememberServers makes all later clients share what they learn, for a process that dials repeatedly.
func (a *App) RememberServers() {
	if a.Memory == nil {
		a.Memory = failover.NewMemory(failover.Cluster{})
	}
}

// TakesToken reports whether a value of --server names more than a Unix socket, at which a token has no effect.
func TakesToken(server string) bool {
	return server != "" && (!strings.HasPrefix(server, "unix:") || failover.IsList(server))
}

// dialer returns a function that connects to the selected server, and the token to use.
func (a *App) dialer() (dial dialFunc, token string, err error) {
	addr := a.Server
	if addr == "" {
		addr = "unix:" + api.DefaultSocket()
		if _, err := os.Stat(api.DefaultSocket()); err != nil {
			return nil, "", api.WithHint(fmt.Errorf("no local server is running (%s does not exist): %w", api.DefaultSocket(), atoll.ErrUnreachable),
				`start one with "atoll server" or "atoll demo", or name one with --server`)
		}
		if err := api.CheckPrivate(api.RuntimeDir()); err != nil {
			return nil, "", err
		}
	}
	token = os.Getenv("ATOLL_TOKEN")
	if a.TokenFile != "" && TakesToken(addr) {
		if token, err = textfile.ReadToken(a.TokenFile); err != nil {
			return nil, "", fmt.Errorf("read token: %v: %w", err, atoll.ErrInvalid)
		}
		if token == "" && a.user == "" {
			return nil, "", Usagef("%s has no token", a.TokenFile)
		}
	}
	var conf *tls.Config
	hash, pinned := caHash(token)
	if pinned && (strings.HasPrefix(addr, "https://") || failover.IsList(addr)) {
		conf = pki.PinnedTLS(hash, nil)
	}
	if a.CAFile != "" {
		var hosts []string
		list, _ := failover.ParseList(addr, true) // The connection reports an error.
		for _, server := range list {
			hosts = append(hosts, server.Host())
		}
		if conf, err = pki.TrustTLS(a.CAFile, hosts...); err != nil {
			return nil, "", err
		}
	}
	return func(cred api.Credential) (*api.Client, error) {
		c, err := api.NewClusterClient(addr, cred, conf, a.Memory)
		if err == nil && pinned && a.CAFile == "" {
			c.AssumeClusterTLS()
		}
		return c, err
	}, token, nil
}

// login returns the user to act as and the password, empty for none. On a terminal
// the password is asked for, once.
func (a *App) login(dial dialFunc) (user, password string, err error) {
	if saved, err := a.savedLoginToUse(); err != nil || saved.User != "" {
		return saved.User, saved.Password, err
	}
	if a.user == "" {
		return "", "", nil
	}
	password, given := os.LookupEnv("ATOLL_PASSWORD")
	switch {
	case a.passwordFile != "":
		if password, err = a.passwordFromFile(dial); err != nil {
			return "", "", err
		}
	case given:
	case a.asked != "":
		password = a.asked
	default:
		in, ok := a.In.(*os.File)
		if !ok || !term.IsTerminal(int(in.Fd())) {
			return "", "", Usagef("user %s: no password; set ATOLL_PASSWORD or pass --password-file", a.user)
		}
		fmt.Fprintf(a.Err, "password of %s: ", a.user)
		b, err := term.ReadPassword(int(in.Fd()))
		fmt.Fprintln(a.Err)
		if err != nil {
			return "", "", fmt.Errorf("read password: %w", err)
		}
		password, a.asked = string(b), string(b)
	}
	return a.user, password, nil
}

// caHash extracts the hash of the cluster's CA from a credential, "atoll1:HASH:SECRET".
func caHash(credential string) (string, bool) {
	parts := strings.Split(credential, ":")
	if len(parts) != 3 || parts[0] != "atoll1" {
		return "", false
	}
	return parts[1], true
}

// Work runs fn with a client and no deadline, for long operations.
func (a *App) Work(ctx context.Context, fn func(ctx context.Context, c *api.Client) error) error {
	c, done, err := a.connect()
	if err != nil {
		return err
	}
	defer done()
	err = fn(ctx, c)
	switch {
	case api.Hint(err) != "", errors.Is(err, os.ErrPermission): // No login opens a file of this machine.
	case errors.Is(err, atoll.ErrUnreachable):
		err = api.WithHint(err, `is the server running? Try "atoll doctor"`)
	case errors.Is(err, atoll.ErrDenied) && c.Anonymous():
		err = api.WithHint(err, `authenticate with "atoll login", with --user, or with --token-file and root's token (the file "credential" in the server's data directory)`)
	case errors.Is(err, atoll.ErrDenied):
		if saved, _ := a.savedLoginToUse(); saved.User != "" { // Dial has reported an error.
			err = api.WithHint(err, fmt.Sprintf(`this is the saved login of %q; if it has ended, run "atoll login" again`, saved.User))
		}
	}
	return err
}

// Hint prints a remark on standard error.
func (a *App) Hint(format string, args ...any) {
	if !a.Quiet {
		fmt.Fprintf(a.Err, format+"\n", args...)
	}
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
