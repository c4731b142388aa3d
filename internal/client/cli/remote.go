package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) remoteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remote",
		Short: "Keep copies of media in S3 or a directory, and restore them",
		Long: `A remote is a place outside the cluster: an S3-compatible store, a directory, or
another cluster for mirrors. Copies in a store are incremental, compressed and
encrypted, and restore onto any cluster with the address and the key. These
commands are for administrators.`,
		Example: `  atoll remote keygen /etc/atoll/vault.key
  atoll remote add vault /mnt/nas/atoll --key-file /etc/atoll/vault.key
  atoll remote rule set nightly vault --all --keep daily=30
  atoll remote restore vault disk1 --as disk1-restored`,
		GroupID: groupVersions,
	}
	cmd.AddCommand(a.remoteKeygen(), a.remoteAdd(), a.remoteList(), a.remoteStatus(), a.remoteLimit(), a.remoteRemove(), a.remoteRule(),
		a.remoteCopy(), a.remoteSchedule(), a.remoteCopies(), a.remoteVerify(), a.remoteScrub(), a.remoteRestore(), a.remoteForget(), a.remotePrune())
	return cmd
}

// completeRemote completes the first argument with the remotes, and the others with media if so asked.
func (a *App) completeRemote(thenMedia bool) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch {
		case len(args) > 0 && thenMedia:
			return a.CompleteVolumes(cmd, args[1:], prefix)
		case len(args) > 0:
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.complete(args, prefix, func(ctx context.Context, c *api.Client) (names []string, err error) {
			r, err := c.Remotes.ListRemotes(ctx, &atollv1.ListRemotesRequest{})
			for _, remote := range r.GetRemotes() {
				names = append(names, remote.Name)
			}
			return names, err
		})
	}
}

// rateValue is a flag value in bytes per second.
type rateValue int64

// Set implements pflag.Value.
func (v *rateValue) Set(text string) (err error) {
	var rate int64
	if text != "none" && text != "0" {
		rate, err = atoll.ParseRate(text)
	}
	*v = rateValue(rate)
	return err
}

// String implements pflag.Value.
func (v *rateValue) String() string { return fmt.Sprint(int64(*v)) }

// Type implements pflag.Value.
func (*rateValue) Type() string { return "rate" }

func (a *App) remoteKeygen() *cobra.Command {
	return &cobra.Command{
		Use:   "keygen FILE",
		Short: "Write a new key for a store to a file",
		Long: `Write a new key for encrypting a store to a file on this machine. The cluster
never keeps the key. Put the file on every server, and keep another copy
somewhere else: without the key, nobody can restore anything.`,
		Example: "  atoll remote keygen /etc/atoll/vault.key",
		Args:    exactArgs(1, "the file to create"),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := remote.GenerateKey()
			if err == nil {
				err = writeKeyFile(args[0], fmt.Sprintf("# Key %s of an Atoll remote. Restores need it.\n%s\n", key.Fingerprint(), key.Secret()))
			}
			if err != nil {
				return err
			}
			if a.Output != "table" {
				return a.Plain(map[string]string{"file": args[0], "fingerprint": key.Fingerprint()})
			}
			fmt.Fprintf(a.Out, "wrote a new key to %s\n", args[0])
			a.Hint("put it on every server, and keep a copy outside the cluster: restores need it")
			return nil
		},
	}
}

func (a *App) remoteAdd() *cobra.Command {
	r := &atollv1.Remote{}
	var existing bool
	var asOf string
	cmd := &cobra.Command{
		Use:   "add NAME ADDRESS",
		Short: "Define a remote, and set up its store if that is empty",
		Long: `Define a remote. The address is one of:

  https://HOST[:PORT]/BUCKET[/PREFIX]   an S3-compatible store; http works too
  s3://BUCKET[/PREFIX]                  Amazon S3, in --region
  /DIRECTORY                            a directory that all servers share
  atoll://HOST:PORT                     another cluster, for mirrors

The cluster keeps only the paths of the files. Every server reads them itself,
and every running one is asked to reach the remote before it is added. For S3,
the credentials file has lines AWS_ACCESS_KEY_ID=... and
AWS_SECRET_ACCESS_KEY=..., or is one of the AWS CLI or of rclone. Without a
file, these variables are taken from the servers' environment.

For a recovery, pass --existing: a mistyped address then fails, and does not
become a new, empty store.

If somebody has deleted or overwritten copies in a bucket with versioning or
Object Lock, pass --as-of with a time before that. The remote is then read-only,
and shows the store as it was.`,
		Example: `  atoll remote add vault https://s3.example.com/backups/atoll \
    --key-file /etc/atoll/vault.key --credentials-file /etc/atoll/s3.env
  atoll remote add nas /mnt/nas/atoll --key-file /etc/atoll/vault.key`,
		Args: exactArgs(2, "a name and an address"),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name, r.Address = args[0], args[1]
			if cmd.Flags().Changed("as-of") {
				t, err := parseSince(asOf, time.Now())
				if err != nil {
					return err
				}
				r.AsOf, r.ReadOnly = timestamppb.New(t), true
			}
			paths := []*string{&r.KeyFile, &r.CredentialsFile, &r.CaFile}
			if strings.HasPrefix(r.Address, ".") {
				paths = append(paths, &r.Address)
			}
			for _, path := range paths {
				// A path that does not exist here is left unchanged: it may exist only on the servers, or be a secret
				// given by mistake.
				if _, err := os.Stat(*path); (err == nil || path == &r.Address) && !strings.HasPrefix(*path, "/") {
					if *path, err = filepath.Abs(*path); err != nil {
						return err
					}
				}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				req := &atollv1.AddRemoteRequest{Remote: r, Existing: existing}
				return showReply(ctx, a, c.Remotes.AddRemote, req, func(added *atollv1.Remote) {
					fmt.Fprintf(a.Out, "added remote %s (%s)\n", r.Name, a.remoteTraits(added))
					a.printStore(added)
					if r.KeyFile != "" && !r.ReadOnly {
						a.Hint("keep the address and the key outside the cluster: restores need both")
					}
				})
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&r.KeyFile, "key-file", "", `file on the servers with the store's key, from "atoll remote keygen"`)
	f.BoolVar(&r.Unencrypted, "unencrypted", false, "use no key: whoever can read the store can read the data")
	f.StringVar(&r.CredentialsFile, "credentials-file", "", "file on the servers with the login")
	f.StringVar(&r.Profile, "profile", "", "section of the credentials file to use")
	f.StringVar(&r.Proxy, "proxy", "", "reach S3 through this proxy, http[s]://HOST:PORT")
	f.BoolVar(&r.VirtualHost, "virtual-host", false, "send S3 requests to BUCKET.HOST, not HOST/BUCKET")
	f.BoolVar(&existing, "existing", false, "fail if there is no store at the address")
	f.StringVar(&r.CaFile, "remote-ca-file", "", "file on the servers with the CA certificates (PEM) of the remote")
	f.StringVar(&r.Region, "region", "", "S3 region; default: ask the store")
	f.Var((*rateValue)(&r.Rate), "rate", "limit each server's traffic with the remote, such as 50M a second")
	f.StringVar(&asOf, "as-of", "", "read the bucket as it was at this time, or this long ago, such as 36h")
	f.BoolVar(&r.ReadOnly, "read-only", false, "only list, verify and restore")
	return cmd
}

// printStore says what was at the address of a remote that has been added.
func (a *App) printStore(added *atollv1.Remote) {
	switch added.Store {
	case "found":
		fmt.Fprintln(a.Out, "found an existing store")
	case "created":
		fmt.Fprintln(a.Out, "created a new, empty store")
	}
	if added.Versioned {
		a.Hint(`the bucket keeps deleted objects: see "atoll remote prune --help"`)
	}
}

func (a *App) remoteTraits(r *atollv1.Remote) string {
	traits := []string{r.Kind}
	if r.Unencrypted {
		traits = append(traits, "unencrypted")
	}
	if r.ReadOnly {
		traits = append(traits, "read-only")
	}
	if r.AsOf != nil {
		traits = append(traits, "as of "+moment(r.AsOf.AsTime()))
	}
	if r.Rate > 0 {
		traits = append(traits, a.Size(r.Rate)+"/s")
	}
	return strings.Join(traits, ", ")
}

func (a *App) listRemotes(cmd *cobra.Command, show func(*atollv1.ListRemotesResponse) error) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Remotes.ListRemotes(ctx, &atollv1.ListRemotesRequest{})
		if err != nil {
			return err
		}
		return show(r)
	})
}

func (a *App) remoteList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the remotes",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.listRemotes(cmd, func(r *atollv1.ListRemotesResponse) error {
				r.Media = nil
				return client.ShowList(&a.App, r, r.Remotes, func() {
					if len(r.Remotes) == 0 {
						a.Hint(`no remotes; "atoll remote add" defines one`)
						return
					}
					var rows [][]string
					for i, remote := range r.Remotes {
						rows = append(rows, []string{remote.Name, a.remoteTraits(remote), fmt.Sprint(r.Summaries[i].Media), remote.Address})
					}
					a.Table([]string{"NAME", "KIND", ">MEDIA", "ADDRESS"}, rows)
				})
			})
		},
	}
}

func (a *App) remoteStatus() *cobra.Command {
	return &cobra.Command{
		Use:               "status [REMOTE]",
		Short:             "Show the age of each medium's last good copy",
		Long:              "Show the age of each medium's last good copy, and why attempts failed. The age is\nthat of the data: it counts from when the version was made.",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.listRemotes(cmd, func(r *atollv1.ListRemotesResponse) error {
				if len(args) == 1 {
					if !slices.ContainsFunc(r.Remotes, func(remote *atollv1.Remote) bool { return remote.Name == args[0] }) {
						return api.WithHint(fmt.Errorf("remote %q: %w", args[0], atoll.ErrNotExist), `"atoll remote ls" lists the remotes`)
					}
					r.Media = slices.DeleteFunc(r.Media, func(c *atollv1.CopyState) bool { return c.Remote != args[0] })
				}
				return client.ShowList(&a.App, &atollv1.ListRemotesResponse{Media: r.Media}, r.Media, func() { a.printCopyStates(r.Media) })
			})
		},
	}
}

func (a *App) printCopyStates(media []*atollv1.CopyState) {
	if len(media) == 0 {
		a.Hint(`no medium has a copy; see "atoll remote copy" and "atoll remote rule"`)
		return
	}
	var rows [][]string
	for _, c := range media {
		version, age, every := "-", "-", "-"
		if c.Time != nil {
			version, age = fmt.Sprint(c.Version), client.Ago(c.Time.AsTime())
		}
		if c.Interval != nil {
			every = atoll.FormatDuration(c.Interval.AsDuration())
		}
		rows = append(rows, []string{c.Medium, c.Remote, copyCondition(c), version, age, every, orDash(c.Keep)})
	}
	a.Table([]string{"NAME", "REMOTE", "STATE", ">VERSION", ">AGE", ">EVERY", "KEEP"}, rows)
	for _, c := range media {
		if c.DamagedCopies > 0 {
			a.Wrapped("  - ", fmt.Sprintf("%s: %s at %s", c.Medium, api.Counted(int(c.DamagedCopies), "damaged copy", "damaged copies"), c.Remote))
		}
		if c.Error != "" {
			a.Wrapped("  - ", fmt.Sprintf("%s: %s", c.Medium, c.Error))
		}
	}
}

func copyCondition(c *atollv1.CopyState) string {
	switch {
	case c.Trashed:
		return "trashed"
	case c.Damaged:
		return "DAMAGED"
	case c.Overdue:
		return "OVERDUE"
	case c.Failed:
		return "failed"
	case c.Time == nil:
		return "no copy"
	}
	return "ok"
}

// copyLine describes a medium's copy for "atoll info".
func copyLine(c *atollv1.CopyState) string {
	text := c.Remote + ": none yet"
	if c.Time != nil {
		text = fmt.Sprintf("%s: version %d, %s old", c.Remote, c.Version, client.Ago(c.Time.AsTime()))
	}
	if c.Damaged {
		return text + "; the newest copy is DAMAGED"
	}
	if c.Overdue {
		return text + ", OVERDUE"
	}
	if c.Failed {
		return text + "; the last attempt failed"
	}
	return text
}

// remoteLine describes a remote for "atoll status".
func remoteLine(r *atollv1.RemoteSummary) string {
	text := fmt.Sprintf("%s: %s", r.Name, api.Counted(int(r.Media), "medium", "media"))
	if r.Overdue > 0 {
		text += fmt.Sprintf(", %d overdue", r.Overdue)
	}
	switch c := r.Oldest; {
	case c == nil:
		return text
	case c.Time == nil && c.Damaged:
		return fmt.Sprintf("%s; %s has no intact copy", text, c.Medium)
	case c.Time == nil:
		return fmt.Sprintf("%s; %s has no copy yet", text, c.Medium)
	default:
		return fmt.Sprintf("%s; oldest copy %s (%s)", text, client.Ago(c.Time.AsTime()), c.Medium)
	}
}

func (a *App) remoteLimit() *cobra.Command {
	return &cobra.Command{
		Use:               "limit REMOTE RATE",
		Short:             "Change a remote's rate limit, also for running tasks",
		Long:              `Limit each server's traffic with a remote, in bytes a second. "none" removes the` + "\nlimit.",
		Example:           "  atoll remote limit vault 20M\n  atoll remote limit vault none",
		Args:              exactArgs(2, "a remote and a rate"),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			var rate rateValue
			if err := rate.Set(args[1]); err != nil {
				return client.UsageError{Err: err}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				req := &atollv1.SetRemoteRateRequest{Name: args[0], Rate: int64(rate)}
				return showReply(ctx, a, c.Remotes.SetRemoteRate, req, func(r *atollv1.Remote) { fmt.Fprintf(a.Out, "%s: %s\n", r.Name, a.remoteTraits(r)) })
			})
		},
	}
}

func (a *App) remoteRemove() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:               "rm REMOTE",
		Short:             "Remove a remote's definition; its copies stay in the store",
		Args:              exactArgs(1, "a remote"),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				req := &atollv1.RemoveRemoteRequest{Name: args[0], Force: force}
				return showReply(ctx, a, c.Remotes.RemoveRemote, req, func(*atollv1.RemoveRemoteResponse) {
					fmt.Fprintf(a.Out, "removed remote %s; nothing was deleted there\n", args[0])
				})
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "also end the schedules and tasks that use it")
	return cmd
}
