package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

const (
	personTime   = 10 * time.Minute // A person has this long to sign in.
	maxCodeBytes = 8 << 10
)

var errPersonTime = fmt.Errorf("nobody signed in within %v: %w", personTime, atoll.ErrTimeout)

func (a *App) loginCommand() *cobra.Command {
	var noBrowser, onlyPrint bool
	cmd := &cobra.Command{
		Use:     "login",
		Short:   "Sign in at the cluster's identity provider",
		GroupID: "use",
		Long: `Sign in with single sign-on. The command opens a browser, and saves the login in
your configuration directory. Later commands with the same --server use it,
unless they get another credential. On a machine without a browser, it prints a
URL to open elsewhere, and asks for the code that the browser then shows.`,
		Example: `  atoll login --server https://storage.example.com:7400
  atoll login --print > password`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&noBrowser, "no-browser", false, "print a URL and ask for a code, instead of opening a browser")
	cmd.Flags().BoolVar(&onlyPrint, "print", false, "print a password for other programs, and save nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if a.Server == "" || strings.HasPrefix(a.Server, "unix:") {
			return client.Usagef("name the cluster's URL with --server or ATOLL_SERVER")
		}
		c, err := a.DialAs(api.Credential{})
		if err != nil {
			return err
		}
		defer c.Close()
		browser := browserCommand()
		if noBrowser {
			browser = nil
		}
		result, err := a.signIn(cmd.Context(), c, browser)
		if err != nil {
			return err
		}
		if !onlyPrint {
			if err := a.SaveLogin(result.User, result.Password); err != nil {
				return err
			}
			result.Password = ""
		}
		said := fmt.Sprintf("signed in as %s (%s) until %s", client.Printable(result.User), client.Printable(result.Role), shortTime(result.Expires))
		switch {
		case a.Output != "table":
			return a.Plain(result)
		case onlyPrint:
			a.Hint("%s", said)
			fmt.Fprintln(a.Out, result.Password)
		default:
			fmt.Fprintln(a.Out, said)
		}
		return nil
	}
	return cmd
}

// browserCommand returns the program and arguments that open a URL on this machine's screen, or nil.
func browserCommand() []string {
	var argv []string
	switch {
	case os.Getenv("BROWSER") != "":
		argv = []string{os.Getenv("BROWSER")}
	case os.Getenv("SSH_CONNECTION") != "":
		return nil
	case runtime.GOOS == "darwin":
		argv = []string{"open"}
	case runtime.GOOS == "windows":
		argv = []string{"rundll32", "url.dll,FileProtocolHandler"}
	case os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != "":
		argv = []string{"xdg-open"}
	default:
		return nil
	}
	if _, err := exec.LookPath(argv[0]); err != nil {
		return nil
	}
	return argv
}

// signIn has a person sign in: in the browser that a command opens, or in any browser if that command is nil.
func (a *App) signIn(ctx context.Context, c *api.Client, browser []string) (api.SignedIn, error) {
	var start api.SignInStart
	var callback *net.TCPListener
	if browser != nil {
		var err error
		if callback, err = net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}); err != nil {
			return api.SignedIn{}, api.WithHint(fmt.Errorf("listen for the browser: %v: %w", err, atoll.ErrIO), "--no-browser needs no port")
		}
		defer callback.Close()
		start.Port = callback.Addr().(*net.TCPAddr).AddrPort().Port()
	}
	begin, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	flow, err := c.BeginSignIn(begin, start)
	if err != nil {
		return api.SignedIn{}, err
	}
	if u, err := url.Parse(flow.URL); err != nil || u.Scheme != "https" && u.Scheme != "http" { // The opener would run other things too.
		return api.SignedIn{}, fmt.Errorf("the server sent %.80q, which is no web address: %w", flow.URL, atoll.ErrInvalid)
	}
	wait, cancel := context.WithTimeoutCause(ctx, personTime, errPersonTime)
	defer cancel()
	var code string
	if browser != nil {
		code, err = a.codeFromBrowser(wait, callback, browser, flow)
	} else {
		code, err = a.pastedCode(wait, flow)
	}
	if err != nil {
		return api.SignedIn{}, err
	}
	finish, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	return c.FinishSignIn(finish, api.SignInAnswer{Flow: flow.Flow, State: flow.State, Code: code})
}

// codeFromBrowser opens a flow's URL, and waits until the browser comes to the listener with the provider's answer.
func (a *App) codeFromBrowser(ctx context.Context, callback net.Listener, browser []string, flow api.SignInFlow) (string, error) {
	answers := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second, MaxHeaderBytes: 64 << 10}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("state") != flow.State {
			http.Error(w, "This answer belongs to another sign-in.", http.StatusBadRequest)
			return
		}
		const text = "You can close this page. The terminal shows the result.\n"
		w.Header().Set("Content-Length", fmt.Sprint(len(text)))
		fmt.Fprint(w, text)
		_ = http.NewResponseController(w).Flush() // The browser may have gone.
		select {
		case answers <- r.URL.Query():
		default:
		}
	})
	go func() { _ = server.Serve(callback) }() // It ends with Close.
	defer server.Close()
	fmt.Fprintf(a.Err, "Sign in with the browser. If none opens, open this URL on this machine:\n\n  %s\n\n", client.Printable(flow.URL))
	if opener := exec.Command(browser[0], append(browser[1:], flow.URL)...); opener.Start() == nil {
		go func() { _ = opener.Wait() }() // It may be the browser itself, which outlasts this command.
	}
	select {
	case answer := <-answers:
		if answer.Get("code") == "" {
			return "", fmt.Errorf("the identity provider has refused the sign-in (%.60q): %w", answer.Get("error"), atoll.ErrDenied)
		}
		return answer.Get("code"), nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

// pastedCode asks for the code that the console shows after a sign-in.
func (a *App) pastedCode(ctx context.Context, flow api.SignInFlow) (string, error) {
	fmt.Fprintf(a.Err, "Open this URL in a browser on any machine, and sign in:\n\n  %s\n\nThen paste the code here: ", client.Printable(flow.URL))
	lines := make(chan string, 1)
	go func() { // A read of the terminal cannot be interrupted, so this may outlast the command.
		line, _ := bufio.NewReader(io.LimitReader(a.In, maxCodeBytes)).ReadString('\n') // An empty line stands for an error.
		lines <- strings.TrimSpace(line)
	}()
	select {
	case code := <-lines:
		if code == "" {
			return "", client.Usagef("no code on standard input")
		}
		return code, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

func (a *App) logoutCommand() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:     "logout",
		Short:   `End the login that "atoll login" has saved`,
		GroupID: "use",
		Example: "  atoll logout\n  atoll logout --all",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&all, "all", false, "end all your logins, console sessions and mounts, on every machine")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		login, err := a.SavedLogin()
		if err != nil {
			return err
		}
		c, err := a.DialAs(api.Credential{User: login.User, Password: login.Password})
		if err != nil {
			return err
		}
		defer c.Close()
		request := &atollv1.EndLoginsRequest{User: login.User, Password: login.Password}
		if all {
			request.Password = ""
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		r, err := c.SignOn.EndLogins(ctx, request)
		if errors.Is(err, atoll.ErrDenied) && !all { // The password may work again after a suspension.
			r, err = &atollv1.EndLoginsResponse{}, c.SignOut(ctx, api.SignOut{User: login.User, Password: login.Password})
		}
		if err == nil {
			err = a.ForgetLogin()
		}
		if err != nil {
			return err
		}
		return a.Show(r, func() {
			fmt.Fprintf(a.Out, "%s is signed out\n", client.Printable(login.User))
			if !all {
				a.Hint("mounts, connections and sessions that are open stay; %q ends those too", "atoll logout --all")
			}
		})
	}
	return cmd
}
