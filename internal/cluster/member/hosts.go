package member

import (
	"crypto/sha256"
	"fmt"

	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// HostsConflict reports whether two servers have one host on two machines, or two hosts on one.
func HostsConflict(a, b catalog.Process) bool {
	if a.Machine.Boot == "" || b.Machine.Boot == "" {
		return false
	}
	return a.Host == b.Host && a.Machine.Boot != b.Machine.Boot || a.Host != b.Host && a.Machine == b.Machine
}

// DistinctHost returns a name that only the servers of one machine derive. It needs no quotes in a shell.
func DistinctHost(machine catalog.Machine) string {
	name, sum := machine.Name, sha256.Sum256([]byte(machine.Boot))
	if name == "" || pki.HostFault(name) != "" {
		name = "host"
	}
	return fmt.Sprintf("%s-%x", name, sum[:3])
}
