package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) userCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "user", Short: "Manage users", GroupID: "use"}
	cmd.AddCommand(a.userAdd(), a.userList(), a.userPassword(), a.userQuota(), a.userCertificate(), a.userRemove())
	return cmd
}

func (a *App) userAdd() *cobra.Command {
	var req atollv1.CreateUserRequest
	var none bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: `Add a user. The password is prompted for, or read from the first line of
standard input. A strict user must authenticate in every call. For other users,
the password is checked only when their client sends one.

A name to which media or directories belong already, such as a removed user's,
is refused unless --adopt gives them to the new user.`,
		Example: "  atoll user add alice\n  echo \"$SECRET\" | atoll user add backup --strict",
		Args:    exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			req.Name = args[0]
			if !none {
				if req.Password, err = a.askPassword("password of " + args[0]); err != nil {
					return err
				}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.CreateUser(ctx, &req)
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "user %s added\n", r.Name) })
			})
		},
	}
	cmd.Flags().BoolVar(&req.Strict, "strict", false, "require the password in every call by this user")
	cmd.Flags().BoolVar(&req.Admin, "admin", false, "grant the same permissions as root")
	cmd.Flags().BoolVar(&req.Viewer, "viewer", false, "let the user see status, events, metrics and the console, and no data")
	cmd.Flags().StringVar(&req.Directory, "directory", "", "create this directory for the user, who can then create media only there, and set their rate limits")
	cmd.Flags().BoolVar(&req.Adopt, "adopt", false, "give the user the media and directories that belong to the name already")
	cmd.Flags().BoolVar(&none, "no-password", false, "create the user without a password")
	return cmd
}

// askPassword reads a password, twice and unseen on a terminal.
func (a *App) askPassword(what string) (string, error) {
	in, ok := a.In.(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		line, err := textfile.ReadNewPassword(a.In)
		if err != nil {
			return "", fmt.Errorf("read password: %w", err)
		}
		if line == "" {
			return "", client.Usagef("%s: nothing on standard input", what)
		}
		if textfile.Value(line) != line || line[0] == '#' {
			a.Hint("the whole first line is the password, with its quotes, spaces or #")
		}
		return line, nil
	}
	var words [2]string
	for i, prompt := range []string{what + ": ", "again: "} {
		fmt.Fprint(a.Err, prompt)
		b, err := term.ReadPassword(int(in.Fd()))
		fmt.Fprintln(a.Err)
		if err != nil {
			return "", fmt.Errorf("read password: %w", err)
		}
		words[i] = string(b)
	}
	if words[0] != words[1] {
		return "", fmt.Errorf("%s: the passwords do not match: %w", what, atoll.ErrInvalid)
	}
	if words[0] == "" {
		return "", fmt.Errorf("%s: the password is empty: %w", what, atoll.ErrInvalid)
	}
	return words[0], nil
}

func (a *App) userList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List users",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Users, func() {
					rows := make([][]string, 0, len(r.Users))
					for _, u := range r.Users {
						quota := "-"
						if u.QuotaBytes > 0 {
							quota = a.Size(u.QuotaBytes)
						}
						rows = append(rows, []string{u.Name, passwordColumn(u), yesNo(u.Strict), yesNo(u.Admin), a.Size(u.UsedBytes), quota, shortTime(u.Created.AsTime())})
					}
					a.Table([]string{"NAME", "PASSWORD", "STRICT", "ADMIN", ">USED", ">QUOTA", "CREATED"}, rows)
					for _, u := range r.Users {
						a.hintSignOn(u)
						if u.Viewer {
							a.Hint("%s is a viewer", u.Name)
						}
						if u.Directory != "" {
							a.Hint("%s is limited to the directory %s", u.Name, u.Directory)
						}
					}
				})
			})
		},
	}
}

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func (a *App) userPassword() *cobra.Command {
	var strict, admin, none bool
	cmd := &cobra.Command{
		Use:     "passwd NAME",
		Short:   "Change a user's password, --strict or --admin",
		Example: "  atoll user passwd alice\n  atoll user passwd alice --strict=false --keep",
		Args:    exactArgs(1, "a name"),
	}
	var keep bool
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req := &atollv1.UpdateUserRequest{Name: args[0]}
		if cmd.Flags().Changed("strict") {
			req.Strict = &strict
		}
		if cmd.Flags().Changed("admin") {
			req.Admin = &admin
		}
		if !keep {
			password := ""
			if !none {
				var err error
				if password, err = a.askPassword("new password of " + args[0]); err != nil {
					return err
				}
			}
			req.Password = &password
		}
		return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			r, err := c.Users.UpdateUser(ctx, req)
			if err != nil {
				return err
			}
			return a.Show(r, func() { fmt.Fprintf(a.Out, "user %s changed\n", r.Name) })
		})
	}
	cmd.Flags().BoolVar(&strict, "strict", false, "require the password in every call by this user")
	cmd.Flags().BoolVar(&admin, "admin", false, "grant the same permissions as root")
	cmd.Flags().BoolVar(&keep, "keep", false, "keep the password")
	cmd.Flags().BoolVar(&none, "no-password", false, "remove the password")
	return cmd
}

func (a *App) userCertificate() *cobra.Command {
	var dir string
	var days int
	cmd := &cobra.Command{
		Use:     "certificate NAME",
		Aliases: []string{"cert"},
		Short:   "Issue a client certificate for NBD over TLS",
		Long: `Issue a private key and client certificate. With them, a user can access their
own volumes over NBD from any machine. The files have the names that libnbd,
nbdkit and QEMU expect.`,
		Example: `  atoll user certificate alice
  nbdcopy "nbds://storage1/mail?tls-certificates=$PWD/alice-keys" mail.img`,
		Args: exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if dir == "" {
				dir = args[0] + "-keys"
			}
			if _, err := os.Lstat(dir); err == nil {
				return api.WithHint(fmt.Errorf("%s: %w", dir, atoll.ErrExist), "choose another directory with --dir")
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.CertifyUser(ctx, &atollv1.CertifyUserRequest{Name: args[0], Life: durationpb.New(time.Duration(days) * 24 * time.Hour)})
				if err != nil {
					return err
				}
				if err := saveKeys(dir, r); err != nil {
					return err
				}
				r.Key = "" // it is in its file and nowhere else
				return a.Show(r, func() {
					fmt.Fprintf(a.Out, "%s: certificate for %s, valid until %s\n", dir, args[0], r.Expires.AsTime().Format(time.DateOnly))
				})
			})
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "directory to create for the files (default: NAME-keys)")
	cmd.Flags().IntVar(&days, "days", 365, "validity period, at most five years")
	return cmd
}

// saveKeys writes a user's certificate into a new directory, all or nothing.
func saveKeys(dir string, r *atollv1.CertifyUserResponse) error {
	err := os.Mkdir(dir, 0o700)
	if err != nil {
		return fmt.Errorf("create directory for the certificate: %v: %w", err, atoll.ErrInvalid)
	}
	for _, f := range [][2]string{{"ca-cert.pem", r.Ca}, {"client-cert.pem", r.Certificate}, {"client-key.pem", r.Key}} {
		if err = os.WriteFile(filepath.Join(dir, f[0]), []byte(f[1]), 0o600); err != nil {
			return errors.Join(fmt.Errorf("write certificate: %v: %w", err, atoll.ErrIO), os.RemoveAll(dir))
		}
	}
	return nil
}

func (a *App) userRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a user, keeping the media that the user owns",
		Args:  exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: args[0]})
				if err != nil {
					return err
				}
				return a.Show(r, func() {
					fmt.Fprintf(a.Out, "user %s removed\n", args[0])
					a.Hint(`the user's media stay; "atoll chown" gives them away`)
				})
			})
		},
	}
}

func (a *App) taskCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "task", Short: "List and cancel background tasks", GroupID: "look"}
	var all bool
	list := &cobra.Command{
		Use:   "ls",
		Short: "List tasks",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{All: all})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Tasks, func() { a.printTasks(r.Tasks) })
			})
		},
	}
	list.Flags().BoolVar(&all, "all", false, "include finished tasks")
	cancel := &cobra.Command{
		Use:     "cancel ID",
		Aliases: []string{"rm"},
		Short:   "Cancel a task",
		Args:    exactArgs(1, "a task's id"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Tasks.CancelTask(ctx, &atollv1.CancelTaskRequest{Id: args[0]})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s: %s\n", r.What, r.State) })
			})
		},
	}
	cmd.AddCommand(list, cancel)
	return cmd
}

func (a *App) printTasks(tasks []*atollv1.Task) {
	if len(tasks) == 0 {
		a.Hint("no tasks")
		return
	}
	rows := make([][]string, 0, len(tasks))
	for _, t := range tasks {
		done := "-"
		if t.Total > 0 {
			done = fmt.Sprintf("%.0f%%", 100*float64(t.Done)/float64(t.Total))
		} else if t.Done > 0 && t.Unit == "bytes" {
			done = a.Size(t.Done)
		}
		what := t.What
		if t.Error != "" {
			what += ": " + t.Error
		}
		rows = append(rows, []string{t.Id, t.State, done, client.Ago(t.Started.AsTime()), what})
	}
	a.clippedTable([]string{"ID", "STATE", ">DONE", ">AGE", "WHAT"}, rows)
}
