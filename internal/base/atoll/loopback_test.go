package atoll

import "testing"

func TestLoopback(t *testing.T) {
	for addr, want := range map[string]bool{
		"localhost": true, "localhost:1": true, "127.3.2.1": true, "127.0.0.1:1": true, "::1": true, "[::1]:1": true, "[::ffff:127.0.0.1]:1": true,
		"": false, ":1": false, "0.0.0.0:1": false, "[::]:1": false, "10.0.0.1": false, "localhost.example.com:1": false,
	} {
		if Loopback(addr) != want {
			t.Errorf("%q: want %v", addr, want)
		}
	}
}
