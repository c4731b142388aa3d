package pki

import (
	"fmt"
	"net"
	"strings"
)

// These limits of a DNS name are those of RFC 1035.
const (
	// MaxHostName is the length of the longest DNS name, without its final dot.
	MaxHostName = 253
	maxLabel    = 63
)

// HostFault returns why a certificate cannot name a host, or "" if the host is an IP address or a DNS name.
func HostFault(host string) string {
	if net.ParseIP(host) != nil {
		return ""
	}
	return nameFault(host)
}

func nameFault(name string) string {
	if plain(name) { // Older releases sign these whatever their labels, and their servers may have such names.
		return ""
	}
	for _, r := range name {
		if r != '.' && !plain(string(r)) {
			return fmt.Sprintf("a host name cannot contain %q", r)
		}
	}
	name = strings.TrimSuffix(name, ".")
	if len(name) > MaxHostName {
		return fmt.Sprintf("a host name has at most %d characters, not %d", MaxHostName, len(name))
	}
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || len(label) > maxLabel {
			return fmt.Sprintf("each label of a host name has 1 to %d characters, not %d", maxLabel, len(label))
		}
	}
	return ""
}
