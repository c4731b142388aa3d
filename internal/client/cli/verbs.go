package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// These IDs group the commands in the help.
const (
	groupKinds    = "kinds"
	groupMedia    = "media"
	groupVersions = "versions"
)

// listedKind is the annotation with the kind of media whose names complete a command's arguments.
const listedKind = "kind"

// verb is a command that means the same for every kind of medium. It is written for volumes.
type verb struct {
	cmd    *cobra.Command
	group  string
	effect effect
}

// verbs returns the common commands, worded for a kind. Those of kindAny are the top-level ones.
func (a *App) verbs(k kind) []verb {
	verbs := []verb{
		{a.volumeInfo(), groupMedia, harmless},
		{a.volumeUsage(k), groupMedia, harmless},
		{a.volumeSet(), groupMedia, changes},
		{a.quotaCommand(), groupMedia, changes},
		{a.volumeRemove(), groupMedia, removes},
		{a.volumeSnapshot(), groupVersions, harmless},
		{a.volumeVersions(), groupVersions, harmless},
		{a.changesCommand(), groupVersions, harmless},
		{a.volumeRestore(), groupVersions, rollsBack},
		{a.volumeRelease(), groupVersions, changes},
		{a.snapProtect(true), groupVersions, changes},
		{a.snapProtect(false), groupVersions, changes},
		{a.volumeSchedule(), groupVersions, changes},
		{a.volumeClone(), groupVersions, harmless},
		{a.volumeChildren(), groupVersions, harmless},
		{a.volumeFlatten(), groupVersions, changes},
	}
	if k != kindAny { // the top level has an mv that takes paths, and a check of many media
		verbs = append(verbs, verb{a.volumeCheck(), groupMedia, harmless}, verb{a.volumeRename(), groupMedia, renames})
	}
	for _, v := range verbs {
		k.reword(v.cmd)
		a.guardKind(k, v)
		if k == kindAny || k == kindFS {
			a.withPaths(k, v.cmd)
		}
		a.addAt(k, v.cmd)
		if k == kindFS || k == kindDB {
			hideDeviceFlags(v.cmd)
		}
		v.cmd.GroupID = v.group
		a.completeNames(k, v.cmd)
	}
	return verbs
}

// hideDeviceFlags hides the flags that apply only to block devices.
func hideDeviceFlags(c *cobra.Command) {
	for _, name := range []string{"freeze", "force", "cache", "exclusive"} {
		if f := c.Flags().Lookup(name); f != nil {
			f.Hidden = true
		}
	}
}

// kindCommand returns the command of a kind of media, with its create and ls and the common verbs.
func (a *App) kindCommand(k kind, short string, create, list *cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: k.word, Short: short, GroupID: groupKinds}
	a.addGroup(cmd, k, groupMedia, "Commands of every kind of medium:", create, list)
	cmd.AddGroup(&cobra.Group{ID: groupVersions, Title: "Versions and clones, also of every kind:"})
	for _, v := range a.verbs(k) {
		cmd.AddCommand(v.cmd)
	}
	return cmd
}

// addGroup adds commands to a kind's parent command, under a title in its help.
func (a *App) addGroup(parent *cobra.Command, k kind, id, title string, cmds ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, c := range cmds {
		c.GroupID = id
		a.completeNames(k, c)
		parent.AddCommand(c)
	}
}

// completeNames has the shell complete a command's NAME with the media of a kind.
func (a *App) completeNames(k kind, c *cobra.Command) {
	if c.HasSubCommands() {
		return
	}
	if c.ValidArgsFunction == nil {
		c.ValidArgsFunction = a.completeArgs
	}
	if c.Annotations == nil {
		c.Annotations = map[string]string{}
	}
	c.Annotations[listedKind] = k.listed()
}

// mediaCommands are the top-level commands for media of all kinds.
func (a *App) mediaCommands() []*cobra.Command {
	cmds := []*cobra.Command{a.trashCommand()}
	for _, v := range a.verbs(kindAny) {
		v.cmd.Aliases = slices.DeleteFunc(v.cmd.Aliases, func(s string) bool { return s == "status" }) // "atoll status" is another command.
		cmds = append(cmds, v.cmd)
	}
	return cmds
}

// flagIsSet reports whether a command has the named boolean flag and its value is true.
func flagIsSet(cmd *cobra.Command, name string) bool {
	set, err := cmd.Flags().GetBool(name)
	return err == nil && set
}
