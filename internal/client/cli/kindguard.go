package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// effect is what a verb does to the media that it names.
type effect int

const (
	harmless  effect = iota // The verb reads media, or adds a version or a clone.
	changes                 // The verb changes a setting.
	renames                 // The verb renames; --replace removes the medium that had the name.
	rollsBack               // The verb replaces the current state, and saves it unless --discard is given.
	removes                 // The verb removes media or their versions.
)

// refusesOthers reports whether a kind's verb refuses media of other kinds. The manual promises that
// "atoll volume" refuses only what loses something.
func (k kind) refusesOthers(cmd *cobra.Command, args []string, e effect) bool {
	if k == kindVolume {
		replaces := e == renames && flagIsSet(cmd, "replace")
		discards := e == rollsBack && flagIsSet(cmd, "discard")
		return e == removes || replaces || discards
	}
	shows := len(args) == 1 && (cmd.Name() == "schedule" || cmd.Name() == "quota")
	return e != harmless && !shows
}

// guardKind has a verb check the kind of all media that it names before it acts on any, and name that kind in the
// error for a missing medium.
func (a *App) guardKind(k kind, v verb) {
	run, many := v.cmd.RunE, strings.HasSuffix(v.cmd.Use, "...")
	v.cmd.RunE = func(cmd *cobra.Command, args []string) error {
		named := args
		if !many && !flagIsSet(cmd, "replace") {
			named = args[:1]
		}
		var names []string
		for _, arg := range named {
			if s, err := ParseSpec(arg); err == nil { // The verb itself reports a malformed argument.
				names = append(names, s.Name)
			}
		}
		return a.OneConnection(func() error {
			if refuse := k.refusesOthers(cmd, args, v.effect); k != kindAny && (refuse || k != kindVolume) {
				if err := a.checkKinds(cmd, k, names, refuse); err != nil {
					return err
				}
			}
			return k.rewordMissing(run(cmd, args), names)
		})
	}
}

// checkKinds refuses media that are not of kind k, or only remarks on them.
func (a *App) checkKinds(cmd *cobra.Command, k kind, names []string, refuse bool) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		for _, name := range names {
			actual, err := lookUpKind(ctx, c, name)
			switch {
			case errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) || errors.Is(err, atoll.ErrDenied):
				// The verb fails likewise, and a refusal is logged as that of the verb.
			case err != nil && !refuse && !errors.Is(err, context.DeadlineExceeded):
			case err != nil:
				return err
			case actual != k && refuse:
				return api.WithHint(fmt.Errorf("%q is not a %s but a %s: %w", name, k.name, actual.name, atoll.ErrInvalid),
					fmt.Sprintf("nothing was changed; %q takes any kind", "atoll "+cmd.Name()))
			case actual != k:
				a.Hint("note: %s is a %s", name, actual.name)
			}
		}
		return nil
	})
}

func lookUpKind(ctx context.Context, c *api.Client, name string) (kind, error) {
	r, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: name})
	if err != nil {
		return kindAny, err
	}
	return kindOf(r.Kind), nil
}

// rewordMissing corrects the server's word for a medium that does not exist, which is always "volume".
func (k kind) rewordMissing(err error, names []string) error {
	if !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	for _, name := range names {
		if err.Error() == fmt.Sprintf("volume %q: %v", name, atoll.ErrNotExist) {
			hint := strings.Replace(api.Hint(err), kindAny.listHint(), k.listHint(), 1)
			return api.WithHint(fmt.Errorf("%s %q: %w", k.name, name, atoll.ErrNotExist), hint)
		}
	}
	return err
}

// alsoForFiles lets a command for the tree of media take NAME:/PATH. A directory of that tree may have a
// name that ends in a colon, so the arguments mean files only if the first one's file system exists.
func (a *App) alsoForFiles(c *cobra.Command, files func(*cobra.Command, []fileSpec) error) {
	tree := c.RunE
	run := func(cmd *cobra.Command, args []string) error {
		specs, err := wantFiles(args)
		if err != nil || len(specs) == 0 {
			return tree(cmd, args)
		}
		if atoll.IsCopyName(specs[0].name) {
			return files(cmd, specs)
		}
		name, _ := specs[0].parts()
		var k kind
		err = a.Call(cmd, func(ctx context.Context, c *api.Client) (err error) {
			k, err = lookUpKind(ctx, c, name)
			return err
		})
		switch {
		case k == kindFS:
			return files(cmd, specs)
		case err == nil || errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid):
			a.Hint("there is no file system %s; taking %s as a directory of media", name, args[0])
			return tree(cmd, args)
		}
		return err
	}
	c.RunE = func(cmd *cobra.Command, args []string) error {
		return a.OneConnection(func() error { return run(cmd, args) })
	}
}
