package failover

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnreportedServersAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := Address{URL: "https://a:1"}, Address{URL: "https://b:1"}, Address{URL: "https://c:1"}
		m := NewMemory(Cluster{ID: "ours", Servers: []Address{a, b, c}})
		for i, step := range []struct{ reported, want []Address }{
			{nil, []Address{a, b, c}},
			{[]Address{a, b}, []Address{a, b, c}},
			{nil, []Address{a, b}},
			{nil, []Address{a, b}},
			{nil, []Address{a}},
		} {
			m.learn(a, "ours", step.reported)
			if got, _ := m.Cluster(); !slices.Equal(got.Servers, step.want) {
				t.Errorf("after report %d: %v, want %v", i, got.Servers, step.want)
			}
			time.Sleep(forgetAfter / 2)
		}
	})
}
