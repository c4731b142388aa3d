package pki

import (
	"errors"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const chartName = "atoll-server-0.atoll-peers.atoll-storage-system.svc.cluster.local"

func TestHostNames(t *testing.T) {
	ca := must[*CA](t)(NewCA(cluster1, epoch))
	longest := strings.Repeat(strings.Repeat("a", 63)+".", 3) + strings.Repeat("b", 61)
	for host, fault := range map[string]string{
		chartName: "", longest: "", longest + ".": "", "*." + longest[2:]: "", strings.Repeat("a", 64): "", "2001:db8::1": "",
		longest + "b": "at most 253 characters, not 254", "*." + longest[1:]: "'*'", strings.Repeat("a", 64) + ".example.com": "1 to 63 characters, not 64",
		chartName + "..a": "1 to 63 characters, not 0", "": "not 0", "(none)": "'('", "é.example.com": "'é'", "fe80::1%eth0": "':'",
	} {
		m, err := ca.IssueMember(Grant{Member: "a", Hosts: []string{host}}, epoch)
		if fault == "" && (err != nil || !m.Names([]string{host})) {
			t.Errorf("%q is not certified: %v", host, err)
		}
		if fault != "" && (!errors.Is(err, atoll.ErrInvalid) || !strings.Contains(err.Error(), fault)) {
			t.Errorf("%q: got %v, want an error with %q", host, err, fault)
		}
	}
}
