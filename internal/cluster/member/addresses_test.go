package member

import (
	"net"
	"slices"
	"testing"
)

func TestClientAddr(t *testing.T) {
	for _, c := range []struct{ listen, advertise, clients, nbd, want string }{
		{"0.0.0.0:7400", "back", "", "front:10809", "front:10809"},
		{"0.0.0.0:7400", "back", "", "127.0.0.1:10809", "127.0.0.1:10809"},
		{"0.0.0.0:7400", "back", "", "0.0.0.0:10809", "back:10809"},
		{"0.0.0.0:7400", "back", "fd00::1", ":10809", "[fd00::1]:10809"},
		{"back:7400", "", "", "[::]:10809", "back:10809"},
		{"back:7400", "", "front", "back:10809", "back:10809"},
		{"private:7400", "public", "", "private:10809", "public:10809"},
	} {
		cfg := Config{Listen: c.listen, Advertise: c.advertise, ClientAdvertise: c.clients, NBD: c.nbd}
		got := cfg.ClientAddr(c.nbd)
		host, _, _ := net.SplitHostPort(got)
		if got != c.want || !slices.Contains(cfg.requiredNames(), host) {
			t.Errorf("%+v: got %s, with a certificate for %v", c, got, cfg.requiredNames())
		}
	}
}

func TestPeersAreAskedOnlyAtNewAddresses(t *testing.T) {
	h := &Home{rec: Record{Members: []string{"a:7401"}}}
	for first, want := range map[string][]string{"a:7400": {"a:7401"}, "b:7400": {"a:7401", "b:7401", "c:7401"}} {
		got := h.known(&Config{Peers: []string{first, "c:7400"}})
		if !slices.Equal(got, want) {
			t.Errorf("with the peer %s: %v, want %v", first, got, want)
		}
	}
}

func TestNBDBehindNAT(t *testing.T) {
	for advertise, want := range map[string]string{"127.0.0.2": "front:10809", "203.0.113.77": "203.0.113.77:10809"} {
		cfg := Config{Listen: "0.0.0.0:7400", Advertise: advertise, NBD: "front:10809"}
		cfg.DetectNAT()
		got := cfg.ClientAddr(cfg.NBD)
		if got != want {
			t.Errorf("advertising %s: %s, want %s", advertise, got, want)
		}
	}
}
