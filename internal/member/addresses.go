package member

import (
	"cmp"
	"net"

	"github.com/atollstore/atoll/internal/listen"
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
	case wildcard && listen.Loopback(c.Listen):
		host = cmp.Or(c.ClientAdvertise, c.Advertise, host)
	case wildcard:
		host = cmp.Or(c.ClientAdvertise, c.Advertise, apiHost)
	case host == apiHost: // Behind NAT, the advertised host leads to this one.
		host = cmp.Or(c.Advertise, host)
	}
	return net.JoinHostPort(host, port)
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
