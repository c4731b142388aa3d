package route

import "testing"

func TestLinkScore(t *testing.T) {
	for probes, broken := range map[string]bool{
		"x":                  false,
		"x...x...x...x":      false,
		"xx":                 true,
		"x.x.x":              true,
		"xxxxxxxxxx.......":  true,
		"xxxxxxxxxx........": false,
	} {
		var s linkScore
		for _, p := range probes {
			s.add(p == '.')
		}
		if s.broken != broken {
			t.Errorf("after %q, broken is %v", probes, s.broken)
		}
	}
}
