package curve

import "testing"

func TestListsUseTLS(t *testing.T) {
	for _, c := range []struct{ addr, caFile, want string }{
		{"a:1,127.0.0.1:2", "", "https://a:1,http://127.0.0.1:2\n"},
		{"a:1,b:1", "ca.pem", "https://a:1,https://b:1\natoll.caFile=ca.pem\n"},
		{"unix:/api.sock", "ca.pem", "unix:/api.sock\n"},
	} {
		if got, err := confText(c.addr, c.caFile); err != nil || got != "mds.listen.addr="+c.want {
			t.Errorf("%s: %q, %v", c.addr, got, err)
		}
	}
}
