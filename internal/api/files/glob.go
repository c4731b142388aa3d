package files

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// HasGlob tells whether a path has a pattern in it.
func HasGlob(p string) bool { return strings.ContainsAny(p, `*?[`) }

// Glob returns the paths that a pattern fits, in order; "*" does not fit names that begin
// with a dot, and an element that is a name in its directory means only that. ErrNotExist if
// there are none. A path without a pattern is returned as it is.
func (t *Tree) Glob(ctx context.Context, pattern string) ([]string, error) {
	pattern = Clean(pattern)
	if !HasGlob(pattern) {
		return []string{pattern}, nil
	}
	found := []string{""}
	for element := range strings.SplitSeq(pattern, "/") {
		var next []string
		for _, dir := range found {
			more, err := t.fitting(ctx, dir, element)
			if err != nil {
				return nil, err
			}
			next = append(next, more...)
		}
		found = next
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s:/%s fits nothing: %w", t.name, pattern, atoll.ErrNotExist)
	}
	slices.Sort(found)
	return found, nil
}

// fitting returns the paths in a directory that one element of a pattern fits.
func (t *Tree) fitting(ctx context.Context, dir, element string) (found []string, err error) {
	name := path.Join(dir, element)
	if _, err = t.Stat(ctx, name); err == nil {
		return []string{name}, nil
	}
	if err = unlessAbsent(err); err != nil || !HasGlob(element) {
		return nil, err
	}
	if _, err := path.Match(element, ""); err != nil {
		return nil, fmt.Errorf("pattern %q: %v: %w", element, err, atoll.ErrInvalid)
	}
	for e, err := range t.List(ctx, dir, false) {
		if err != nil {
			return nil, unlessAbsent(err)
		}
		if ok, _ := path.Match(element, e.Path); ok && (e.Path[0] != '.' || element[0] == '.') {
			found = append(found, path.Join(dir, e.Path))
		}
	}
	return found, nil
}

// unlessAbsent returns an error, but not one that says that a path leads nowhere: to a name
// that is not there or too long to be, or through a file.
func unlessAbsent(err error) error {
	if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrTooLarge) || errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	return err
}
