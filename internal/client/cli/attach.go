package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/replay"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// Attachment is what "volume attach" leaves in the runtime directory, so that
// "volume detach" finds it.
type Attachment struct {
	Volume string `json:"volume"`
	Device string `json:"device"`
	Way    string `json:"way"`
	Mount  string `json:"mount,omitempty"`
	Link   string `json:"link,omitempty"`
	PID    int    `json:"pid"`

	ID        string `json:"id,omitempty"` // in the volume's record, if that lists it
	ReadOnly  bool   `json:"readOnly,omitempty"`
	Exclusive bool   `json:"exclusive,omitempty"`

	// Warnings say what is worse about this device than usual.
	Warnings []string `json:"warnings,omitempty"`
}

// AttachDir is the directory in which attachments are recorded.
func AttachDir() string { return filepath.Join(api.RuntimeDir(), "attach") }

// AttachFile is where an attachment of a volume is noted.
func AttachFile(volume string) string {
	return filepath.Join(AttachDir(), strings.ReplaceAll(volume, "/", "%")+".json")
}

// attachLog is what the helper of a volume says. It stays only after an error.
func attachLog(volume string) string {
	return strings.TrimSuffix(AttachFile(volume), ".json") + ".log"
}

// AttachOptions say how a volume is made a block device.
type AttachOptions struct {
	mkfs, mount string
	Driver      string
	ReadOnly    bool
	foreground  bool
	scope       bool
	link        string // This symbolic link names the device while it exists.
	awaitSpace  bool   // Requests wait for a full volume.

	Exclusive bool          // no other machine may attach it writable meanwhile
	Force     bool          // fence its other attachments
	IOTimeout time.Duration // how long requests wait for the volume; 0 is the default

	sectorBytes   int  // 0: by the volume's contents
	replayJournal bool // of a read-only device's file system, in memory

	host, slot string // in the volume's record, instead of this machine's
	mediumID   string // that the volume must have, unless empty
}

// How a block device can be made.
const (
	DriverAny  = "any" // the first that works
	driverNBD  = "nbd"
	driverFUSE = "fuse"
)

// MaxIOTimeout bounds --io-timeout.
const MaxIOTimeout = 1000 * time.Hour

func (a *App) volumeAttach() *cobra.Command {
	var o AttachOptions
	var shared bool
	cmd := &cobra.Command{
		Use:   "attach NAME[@VERSION]",
		Short: "Attach a volume as a local block device (needs root)",
		Long: `Attach a volume as a local block device, using the kernel's NBD driver if
available, otherwise a FUSE file and a loop device. A helper process serves the
device until "atoll volume detach". A flush of the device is durable on all
replicas. While a server restarts or fails over, requests wait, for at most
--io-timeout. With --wait-for-space they also wait while the cluster or a quota
is full. A version is attached read-only.

A writable device is the volume's only one on all machines, unless each is
attached with --shared.

--mkfs formats a volume that holds only zeros, keeps an existing file system,
and refuses a volume with any other data. --mount mounts the file system.`,
		Example: "  sudo atoll volume attach disk1\n  sudo atoll volume attach disk1 --mkfs ext4 --mount /mnt/d",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := atoll.RequireLinux("attaching a volume"); err != nil {
				return api.WithHint(err, "use an NBD client, or copy the image with \"atoll volume export\"")
			}
			if os.Getuid() != 0 {
				return api.WithHint(fmt.Errorf("attach needs root to create a block device: %w", atoll.ErrDenied), "run it as root: sudo atoll volume attach "+args[0])
			}
			o.ReadOnly = o.ReadOnly || strings.Contains(args[0], "@")
			if o.mkfs != "" && o.ReadOnly {
				return client.Usagef("--mkfs cannot be combined with --read-only")
			}
			if o.Driver != DriverAny && o.Driver != driverNBD && o.Driver != driverFUSE {
				return client.Usagef("unknown --driver %q; want any, nbd or fuse", o.Driver)
			}
			if o.IOTimeout < time.Second || o.IOTimeout > MaxIOTimeout {
				return client.Usagef("--io-timeout %v: want 1s to %v", o.IOTimeout, MaxIOTimeout)
			}
			if o.sectorBytes != 0 && o.sectorBytes != 512 && o.sectorBytes != 4096 {
				return client.Usagef("--sector-size %d: want 512 or 4096", o.sectorBytes)
			}
			if o.ReadOnly && (o.Exclusive || o.Force) {
				return client.Usagef("--exclusive and --force are for writable devices")
			}
			if shared && o.mount != "" && !o.ReadOnly {
				return client.Usagef("--shared cannot be combined with --mount; mount a cluster file system yourself")
			}
			shared = shared || cmd.Flags().Changed("exclusive") && !o.Exclusive && o.mount == ""
			o.Exclusive = !shared && !o.ReadOnly
			if o.foreground {
				return a.serveAttachment(cmd, volumeName(args[0]), o)
			}
			return a.Attach(cmd, volumeName(args[0]), o)
		},
	}
	cmd.Flags().StringVar(&o.mkfs, "mkfs", "", "create this file system (ext4, xfs…) if the volume is blank")
	cmd.Flags().StringVar(&o.mount, "mount", "", "mount the device on this directory (created if missing)")
	cmd.Flags().BoolVar(&o.ReadOnly, "read-only", false, "attach read-only")
	cmd.Flags().StringVar(&o.Driver, "driver", DriverAny, "nbd (kernel driver), fuse (with a loop device) or any")
	cmd.Flags().BoolVar(&o.Exclusive, "exclusive", false, "be the volume's only writable device on all machines (the default)")
	cmd.Flags().BoolVar(&shared, "shared", false, "admit other shared devices, for a cluster file system or a live migration")
	cmd.MarkFlagsMutuallyExclusive("exclusive", "shared")
	cmd.Flags().BoolVar(&o.Force, "force", false, forceUsage)
	cmd.Flags().BoolVar(&o.scope, "scope", false, "keep the device when the systemd service or session that attached it ends")
	cmd.Flags().StringVar(&o.link, "link", "", "keep a symbolic link to the device at this `path` while it is attached")
	cmd.Flags().BoolVar(&o.awaitSpace, "wait-for-space", false, "on a full cluster or at a quota, let writes wait instead of fail")
	client.DurationVar(cmd.Flags(), &o.IOTimeout, "io-timeout", replay.DefaultTimeout, "how long requests wait for an unreachable volume before they fail")
	cmd.Flags().IntVar(&o.sectorBytes, "sector-size", 0, "512 or 4096 (default 512, or 4096 if the volume has a GPT for that)")
	cmd.Flags().BoolVar(&o.replayJournal, "replay-journal", false, "show a read-only file system as it is after recovery")
	_ = cmd.Flags().MarkHidden("replay-journal") // fails only for a flag that is not there
	cmd.Flags().BoolVar(&o.foreground, "foreground", false, "serve in this process until interrupted")
	return cmd
}

// Attach starts the helper process, waits until it serves, and makes and mounts
// the file system.
func (a *App) Attach(cmd *cobra.Command, volume string, o AttachOptions) error {
	if err := requireDetached(volume); err != nil {
		return err
	}
	v, err := a.Volume(cmd, volume, true)
	if err != nil {
		return err
	}
	host, _ := os.Hostname() // without it no attachment counts as this machine's
	mounted := func(at *atollv1.Attachment) bool { return at.Exclusive && (at.Connected || at.Host != host) }
	if i := slices.IndexFunc(v.Attachments, mounted); i >= 0 && o.ReadOnly && o.mount != "" {
		return api.WithHint(fmt.Errorf("volume %q is attached on %s, and would change under this mount: %w", volume, v.Attachments[i].Host, atoll.ErrBusy),
			fmt.Sprintf("mount a version; or, if that machine is dead, run %q", "atoll volume fence "+volume))
	}
	at, err := a.SpawnHelper(volume, o)
	if err != nil {
		return err
	}
	if o.Force {
		a.hintFenced(volume, v.Attachments)
	}
	if o.mkfs != "" {
		err = a.formatIfBlank(cmd.Context(), v, at.Device, o.mkfs)
	}
	if err == nil {
		err = mountOn(cmd.Context(), &at, o)
	}
	if err != nil {
		return errors.Join(err, Detach(at))
	}
	if a.Output != "table" {
		b, err := json.Marshal(at)
		if err == nil {
			fmt.Fprintln(a.Out, string(b))
		}
		return err
	}
	text := at.Device
	if at.Mount != "" {
		text += " on " + at.Mount
	}
	fmt.Fprintln(a.Out, text)
	a.Hint("attached with %s; detach with: atoll volume detach %s", at.Way, volume)
	return nil
}

// requireDetached returns ErrExist if a helper serves the volume on this machine.
func requireDetached(volume string) error {
	if old, err := ReadAttachment(volume); err == nil && Alive(old.PID) && old.PID != os.Getpid() {
		return fmt.Errorf("attach %s: already attached as %s: %w", volume, old.Device, atoll.ErrExist)
	}
	return nil
}

// SpawnHelper starts this program again as the helper and reads its first line.
func (a *App) SpawnHelper(volume string, o AttachOptions) (Attachment, error) {
	if err := a.ExportLogin(); err != nil {
		return Attachment{}, err
	}
	args := []string{"volume", "attach", volume, "--foreground", "-o", "json", "--driver", o.Driver}
	if o.ReadOnly {
		args = append(args, "--read-only")
	}
	if !o.Exclusive && !o.ReadOnly {
		args = append(args, "--shared")
	}
	if o.Force {
		args = append(args, "--force")
	}
	if o.link != "" {
		args = append(args, "--link", o.link)
	}
	if o.awaitSpace {
		args = append(args, "--wait-for-space")
	}
	if o.IOTimeout != 0 {
		args = append(args, "--io-timeout", o.IOTimeout.String())
	}
	if o.sectorBytes != 0 {
		args = append(args, "--sector-size", strconv.Itoa(o.sectorBytes))
	}
	if o.replayJournal || o.mount != "" {
		args = append(args, "--replay-journal")
	}
	if a.CAFile != "" {
		args = append(args, "--ca-file", a.CAFile)
	}
	if a.Server != "" {
		args = append(args, "--server", a.Server)
	}
	if a.TokenFile != "" && client.TakesToken(a.Server) {
		args = append(args, "--token-file", a.TokenFile)
	}
	var at Attachment
	if err := startHelper(args, attachLog(volume), &at); err != nil {
		return at, fmt.Errorf("attach %s: %w", volume, err)
	}
	if o.scope {
		if err := moveToScope(at.PID, volume); err != nil {
			at.Warnings = append(at.Warnings, fmt.Sprintf("%s may end with the service or session that attached it: %v", at.Device, err))
		}
	}
	for _, warning := range at.Warnings {
		a.Hint("%s", warning)
	}
	return at, nil
}

// startHelper starts this program again, to go on when this process has ended, and reads
// its first line, which is JSON. What else it says goes to the log.
func startHelper(args []string, logPath string, first any) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	helper := exec.Command(self, args...)
	helper.Args[0] = "atoll" // under another name it may be another program
	helper.SysProcAttr = ownSession()
	if err := os.MkdirAll(AttachDir(), 0o700); err != nil {
		return fmt.Errorf("make %s: %w", AttachDir(), err)
	}
	logFile, err := os.Create(logPath)
	if err != nil {
		return fmt.Errorf("create the helper's log: %w", err)
	}
	defer logFile.Close()
	helper.Stderr = logFile
	out, err := helper.StdoutPipe()
	if err != nil {
		return err
	}
	if err := helper.Start(); err != nil {
		return fmt.Errorf("start the helper: %w", err)
	}
	line, err := bufio.NewReader(out).ReadBytes('\n')
	if err != nil || json.Unmarshal(line, first) != nil {
		werr := helper.Wait()
		text, _ := os.ReadFile(logPath)
		return helperError(string(text), werr)
	}
	return helper.Process.Release()
}

// helperError gives back the error that a helper printed in JSON as its last
// words, or else all that it said.
func helperError(log string, ended error) error {
	log = strings.TrimSpace(log)
	var last struct {
		Error struct{ Code, Message, Hint string }
	}
	line := log[strings.LastIndexByte(log, '\n')+1:]
	if json.Unmarshal([]byte(line), &last) != nil || last.Error.Message == "" {
		return fmt.Errorf("%s (%v): %w", log, ended, atoll.ErrUnavailable)
	}
	kind := cmp.Or(api.KindByName(last.Error.Code), atoll.ErrUnavailable)
	return api.Told(api.KindName(kind), last.Error.Message, last.Error.Hint)
}

// mountOn mounts the device's file system if the options say so.
func mountOn(ctx context.Context, at *Attachment, o AttachOptions) error {
	if o.mount == "" {
		return nil
	}
	if err := os.MkdirAll(o.mount, 0o755); err != nil {
		return fmt.Errorf("make %s: %w", o.mount, err)
	}
	args, err := mountOptions(at.Device, o.ReadOnly)
	if err != nil {
		return err
	}
	if err := RunProgram(ctx, "mount", append(args, at.Device, o.mount)...); err != nil {
		return err
	}
	at.Mount = o.mount
	return writeAttachment(*at)
}

// RunProgram runs a program and shows its output only when it fails.
func RunProgram(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%s is not installed: %w", name, atoll.ErrUnsupported)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %s: %w", name, strings.Join(args, " "), strings.TrimSpace(string(out)), atoll.ErrIO)
	}
	return nil
}

// RemoveIfThere removes a file; one that does not exist is no error.
func RemoveIfThere(path string) error {
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("remove %s: %w", path, err)
	}
	return nil
}

func (a *App) volumeDetach() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:     "detach NAME[@VERSION]",
		Short:   "Unmount and detach a volume's block device (needs root)",
		Example: "  sudo atoll volume detach disk1",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			volume := volumeName(args[0])
			at, err := ReadAttachment(volume)
			if err != nil {
				return err
			}
			if force {
				defer StopWaiting(at)()
			}
			if at.Mount != "" {
				if err := RunProgram(cmd.Context(), "umount", at.Mount); err != nil && mayBeMounted(at.Mount) {
					return fmt.Errorf("%w; close what uses %s first: %w", err, at.Mount, atoll.ErrBusy)
				}
			}
			if at.ID != "" && !Alive(at.PID) {
				a.releaseForHelper(cmd, at)
			}
			if err := Detach(at); err != nil {
				return err
			}
			if a.Output == "table" {
				fmt.Fprintf(a.Out, "%s: %s is gone\n", volume, at.Device)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "do not wait for a volume that is unreachable or full; its unflushed writes are lost")
	return cmd
}

// releaseForHelper removes the record of an attachment whose helper has died.
func (a *App) releaseForHelper(cmd *cobra.Command, at Attachment) {
	err := a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		_, err := c.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: at.Volume, Id: at.ID})
		return err
	})
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		a.Hint("volume %s still counts as attached: %v", at.Volume, err)
	}
}

// StopWaiting makes a device fail its requests while its volume is unreachable or full, until resume
// is called.
func StopWaiting(at Attachment) (resume func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for Alive(at.PID) && signalProcess(at.PID, stopWaitingSignal) == nil {
			select {
			case <-time.After(100 * time.Millisecond):
			case <-quit:
				return
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

// Detach asks the helper to end, waits for it and passes on what it had to say,
// such as that the last flush failed.
func Detach(at Attachment) error {
	if !Alive(at.PID) {
		return errors.Join(removeLink(at), RemoveIfThere(AttachFile(at.Volume)), helperSaid(at.Volume))
	}
	if err := signalProcess(at.PID, syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop helper %d: %w", at.PID, err)
	}
	for range 200 {
		if !Alive(at.PID) {
			return helperSaid(at.Volume)
		}
		<-time.After(50 * time.Millisecond)
	}
	return api.WithHint(fmt.Errorf("detach %s: the device is still in use: %w", at.Volume, atoll.ErrBusy),
		"stop the programs and containers that use "+at.Device+", and retry; "+
			`if it waits for an unreachable or full volume, "atoll volume detach --force" gives up its unflushed writes`)
}

// helperLogPrefix begins each line of a helper's log that is not the error it ended with.
const helperLogPrefix = slog.TimeKey + "="

// helperSaid returns the error that a helper ended with, nil if it had none.
func helperSaid(volume string) error {
	all, err := os.ReadFile(attachLog(volume))
	var text []byte
	for line := range bytes.Lines(all) {
		if !bytes.HasPrefix(line, []byte(helperLogPrefix)) {
			text = append(text, line...)
		}
	}
	if os.IsNotExist(err) || err == nil && len(text) == 0 {
		return RemoveIfThere(attachLog(volume))
	}
	if err == nil {
		err = helperError(string(text), errors.New("ended"))
	}
	return errors.Join(fmt.Errorf("detach %s: %w", volume, err), RemoveIfThere(attachLog(volume)))
}

// Alive reports whether the process runs and is not a zombie.
func Alive(pid int) bool {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	_, rest, _ := strings.Cut(string(text), ") ")
	return !strings.HasPrefix(rest, "Z")
}

// ReadAttachment reads the record of a volume; ErrNotExist if it is not attached.
func ReadAttachment(volume string) (at Attachment, err error) {
	if err := atoll.RequireLinux("attaching a volume"); err != nil {
		return at, err
	}
	b, err := os.ReadFile(AttachFile(volume))
	if os.IsNotExist(err) {
		return at, fmt.Errorf("volume %s is not attached here: %w", volume, atoll.ErrNotExist)
	}
	if err == nil {
		err = json.Unmarshal(b, &at)
	}
	if err != nil {
		return at, fmt.Errorf("read attachment of %s: %w", volume, err)
	}
	return at, nil
}

func writeAttachment(at Attachment) error {
	b, err := json.Marshal(at)
	if err != nil {
		return err
	}
	if err := host.WriteFile(AttachFile(at.Volume), append(b, '\n')); err != nil {
		return fmt.Errorf("record attachment: %w", err)
	}
	return nil
}
