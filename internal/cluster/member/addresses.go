package member

import (
	"cmp"
	"errors"
	"net"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/listen"
)

// newAddressesHint is logged by a server that waits for the controllers.
const newAddressesHint = `start them; if their addresses have changed, set --join to a controller's new address, or update --peers; ` +
	`if most are lost, run "atoll cluster recover"`

// ClientAddr returns the address at which clients reach a listener on addr. It is a wildcard
// only if the settings name no host that other machines could use.
func (c *Config) ClientAddr(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	apiHost, _, _ := net.SplitHostPort(c.Listen)
	wildcard := host == "" || net.ParseIP(host).IsUnspecified()
	switch {
	case wildcard && atoll.Loopback(c.Listen):
		host = cmp.Or(c.ClientAdvertise, c.Advertise, host)
	case wildcard:
		host = cmp.Or(c.ClientAdvertise, c.Advertise, apiHost)
	case host == apiHost, c.behindNAT && !atoll.Loopback(addr): // Behind NAT, the advertised host leads to this one.
		host = cmp.Or(c.Advertise, host)
	}
	return net.JoinHostPort(host, port)
}

// DetectNAT tells NAT from a separate network for clients, where NBD has an address of its own: behind NAT, the
// advertised host is no address of this machine. It must be called before c is shared.
func (c *Config) DetectNAT() {
	_, _, noPort := net.SplitHostPort(c.NBD)
	ownAddress := noPort == nil && !atoll.Loopback(c.NBD) && c.ClientAddr(c.NBD) != c.Reach(c.NBD)
	if !ownAddress || c.Advertise == "" || c.ClientAdvertise != "" {
		return
	}
	socket, err := net.ListenPacket("udp", net.JoinHostPort(c.Advertise, "0"))
	if err == nil {
		_ = socket.Close() // Nothing was sent.
	}
	c.behindNAT = errors.Is(err, syscall.EADDRNOTAVAIL)
}

// seeds returns the addresses of the servers that the settings name, with their ports raised by offset.
func (c *Config) seeds(offset int) (addrs []string) {
	for _, api := range append([]string{c.Join}, c.Peers...) {
		if api != "" {
			addrs = append(addrs, listen.PortAfter(api, offset))
		}
	}
	return addrs
}
