package atoll

import "testing"

func TestIsNumberedDatabase(t *testing.T) {
	for name, want := range map[string]bool{
		"db0": true, "db9": true, "db15": true,
		"db16": false, "db": false, "db01": false, "db-1": false, "db+1": false, "db1x": false, "db100": false, "xb1": false, "": false,
	} {
		if got := IsNumberedDatabase(name); got != want {
			t.Errorf("%q: %v, want %v", name, got, want)
		}
	}
}
