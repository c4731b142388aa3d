package disks

import (
	"fmt"
	"path/filepath"

	"github.com/atollstore/atoll/internal/catalog"
)

// ReplacementWarnings says why a directory of this server may not be the one that an operator means as the
// replacement for a node. It has none for a path that Add refuses as no directory.
func (d *Set) ReplacementWarnings(old catalog.Node, given string) (warnings []string) {
	path, err := d.dirs.Resolve(given)
	if err != nil || !filepath.IsAbs(given) {
		return nil
	}
	here := d.session().Process().Host
	if old.Host != here {
		warnings = append(warnings, fmt.Sprintf("node %d is a disk of host %s, but %s is on host %s", old.ID, old.Host, given, here))
	}
	if user := d.fileSystemUser(path); user != "" {
		warnings = append(warnings, fmt.Sprintf("%s is on %s; the new disk may not be mounted", given, user))
	}
	return warnings
}

// fileSystemUser describes a directory's file system if that is in use already, and otherwise returns "".
func (d *Set) fileSystemUser(path string) string {
	device := deviceOf(path)
	if device == 0 {
		return ""
	}
	for _, k := range d.List() {
		own := k.Path == path // An earlier attempt may have added the directory.
		if !own && k.dir.Device == device {
			return fmt.Sprintf("the file system of node %d", k.Record.ID)
		}
	}
	if device == deviceOf("/") {
		return "the root file system"
	}
	return ""
}
