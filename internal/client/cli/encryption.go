package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
)

// encryptionCommand is "atoll encryption".
func (a *App) encryptionCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "encryption",
		Short:   "Manage encryption at rest and its keys",
		GroupID: "run",
		Long: `Servers that start with --key-file or --key-command encrypt all new media. Each
medium has its own key, which is wrapped with the cluster key.`,
	}
	cmd.AddCommand(a.keygenCommand(), a.encryptionStatusCommand(), a.rotateKeyCommand(), a.encryptCommand())
	return cmd
}

func (a *App) keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "keygen FILE",
		Short: "Write a new cluster key to a file",
		Long: `Write a random cluster key to a new file that only you can read, or with "-" to
standard output. It needs no server. Keep a copy in a safe place: without the
key, nobody can read the data.`,
		Example: "  atoll encryption keygen /etc/atoll/cluster.key",
		Args:    exactArgs(1, "a file's name"),
		RunE: func(_ *cobra.Command, args []string) error {
			line, id := crypt.GenerateKey()
			if args[0] == "-" {
				_, err := fmt.Fprint(a.Out, line)
				return err
			}
			if err := writeKeyFile(args[0], line); err != nil {
				return err
			}
			a.Hint("%s: cluster key %s; keep a copy elsewhere, because the data is lost without it", args[0], id)
			return nil
		},
	}
}

// writeKeyFile never replaces a file: that could be the only copy of a key.
func writeKeyFile(path, line string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return api.WithHint(fmt.Errorf("key file %s: %w", path, atoll.ErrExist), "a key is never overwritten: data may depend on it")
	}
	if err != nil {
		return fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	}
	if _, err = f.WriteString(line); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		_ = os.Remove(path)
		return fmt.Errorf("write %s: %w", path, err)
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_ = dir.Sync() // Not all systems can sync a directory.
		_ = dir.Close()
	}
	return nil
}

func (a *App) encryptionStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the cluster key's id and the media that hold plaintext",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.Keys.GetEncryption, &atollv1.GetEncryptionRequest{}, func(r *atollv1.GetEncryptionResponse) {
					a.Wrapped("encryption ", encryptionText(r.Encryption))
					fmt.Fprintf(a.Out, "encrypted  %s\n", api.Counted(int(r.EncryptedMedia), "medium", "media"))
					var rows [][]string
					for _, m := range r.Plaintext {
						rows = append(rows, []string{m.Name, m.State, m.Encryption})
					}
					if len(rows) > 0 {
						a.Table([]string{"NAME", "STATE", "ENCRYPTION"}, rows)
					}
				})
			})
		},
	}
}

// encryptionText describes the cluster's encryption in a line.
func encryptionText(e *atollv1.Encryption) string {
	text := e.State
	switch e.State {
	case api.EncryptionOff:
		return text
	case api.EncryptionRotating:
		text += " from key " + strings.Join(e.FormerKeyIds, ", ") + " to " + e.KeyId
	default:
		text += ", key " + e.KeyId
	}
	if len(e.ServersWithoutKey) > 0 {
		text += "; restart these servers with the key: " + strings.Join(e.ServersWithoutKey, ", ")
	} else if e.State == api.EncryptionPending {
		text += "; it waits until all servers are upgraded and up"
	}
	if e.PlaintextMedia > 0 {
		text += "; " + api.Counted(int(e.PlaintextMedia), "medium holds", "media hold") + " plaintext"
	}
	return text
}

// mediumEncryptionText is empty for a medium that is not encrypted.
func mediumEncryptionText(state string) string {
	switch state {
	case api.EncryptionOn:
		return "on (AES-256)"
	case api.EncryptionPartial:
		return "partial: new writes are encrypted, older data may not be"
	}
	return ""
}

func (a *App) rotateKeyCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "rotate",
		Short: "Replace the cluster key while the cluster runs",
		Long: `Make the first key in the servers' key files the cluster key, and wrap the keys
of all media with it. No data is rewritten. Beforehand, put the new key on the
first line of every server's file and keep the present one below it. If the
command is interrupted, the cluster finishes the rotation.`,
		Example: "  atoll encryption rotate",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				total := &atollv1.RotateKeyResponse{}
				for resume := false; !total.Done; resume = true {
					r, err := c.Keys.RotateKey(ctx, &atollv1.RotateKeyRequest{Resume: resume})
					if err != nil {
						return err
					}
					total.KeyId, total.Done = r.KeyId, r.Done
					total.RewrappedMedia += r.RewrappedMedia
				}
				return a.Show(total, func() {
					fmt.Fprintf(a.Out, "the cluster key is now %s\n", total.KeyId)
					a.Hint(`run "atoll cluster backup" before you destroy the old key: older backups need it`)
				})
			})
		},
	}
}

func (a *App) encryptCommand() *cobra.Command {
	var background bool
	cmd := &cobra.Command{
		Use:   "encrypt NAME",
		Short: "Encrypt an existing medium while it is in use",
		Long: `Give a medium of any kind a key, and write its data again encrypted. That also
flattens a clone. Older versions keep their plaintext: delete them, and run the
command again to remove it. An interrupted run continues where it stopped.`,
		Example: "  atoll encryption encrypt disk1\n  atoll encryption encrypt disk1 --background; atoll task ls",
		Args:    exactArgs(1, "a medium's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := volumeName(args[0])
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Keys.EncryptVolume(ctx, &atollv1.EncryptVolumeRequest{Name: name})
				if err != nil {
					return DidYouMean(ctx, c, name, err)
				}
				if background {
					return a.Show(r, func() { fmt.Fprintf(a.Out, "task %s: %s\n", r.Id, r.What) })
				}
				p := a.NewProgress(name, r.Total)
				_, err = WaitTask(ctx, c, r, p.Add)
				p.End(err)
				if err != nil {
					return err
				}
				v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name})
				if err != nil {
					return err
				}
				return a.Show(v, func() {
					if v.Encryption == api.EncryptionOn {
						fmt.Fprintf(a.Out, "%s is encrypted\n", name)
						return
					}
					if m := mirrorOf(ctx, c, name); m.GetRole() == "follower" {
						fmt.Fprintf(a.Out, "what %s receives is encrypted, but its older data are plaintext\n", name)
						a.Hint(`run "atoll mirror sync %s --full", delete its versions if it has any, then run this command again`, m.Name)
						return
					} else if m != nil {
						defer a.Hint(`mirror %s keeps one until you run "atoll mirror sync %[1]s" in the follower`, m.Name)
					}
					fmt.Fprintf(a.Out, "%s is encrypted, but older versions still hold plaintext\n", name)
					a.Hint("delete those (atoll versions %s) and encrypt their clones, then run this command again", name)
				})
			})
		},
	}
	cmd.Flags().BoolVar(&background, "background", false, "start the task and return immediately")
	return cmd
}
