package shares_test

import (
	"context"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// requireSuites skips a test unless this target of make runs it.
func requireSuites(t *testing.T, target string) {
	if os.Getenv("ATOLL_SHARE_SUITES") == "" {
		tiertest.Separate(t, "make "+target)
	}
}

// compare runs a suite on Atoll and on local storage at once. Whatever passes there must pass on Atoll.
func compare(client *host, onAtoll, onLocal string, parse func(output string) map[string]bool) {
	t := client.t
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	var outputs [2][]byte
	var both sync.WaitGroup
	for i, script := range []string{onAtoll, onLocal} {
		both.Go(func() { outputs[i], _ = client.command(ctx, script).CombinedOutput() }) // The output names what has failed.
	}
	both.Wait()
	got, want, passed := parse(string(outputs[0])), parse(string(outputs[1])), 0
	for name, ok := range want {
		switch {
		case got[name]:
			passed++
		case ok:
			t.Errorf("%s fails only on Atoll", name)
		default:
			t.Logf("%s fails on both", name)
		}
	}
	if t.Logf("%d of %d tests pass", passed, len(want)); passed == 0 || t.Failed() {
		t.Errorf("the suite's output on Atoll:\n%s", outputs[0])
	}
}

// The basic suite needs SMB 1, which this test turns on. Its benchmarks, and the tests that never end, are left out.
func TestSmbtorture(t *testing.T) {
	const tests = `smb2.lock base.lock base.delete base.charset base.fdpass base.unlink base.attr base.trans2 base.dir1 base.dir2 base.deny3
		base.tcon base.rw1 base.open base.rename base.chkpath base.xcopy base.openattr base.properties base.mangle base.samba3error`
	requireSuites(t, "suites-shares")
	need(t, "smbtorture")
	s := newSite(t, 1, 3)
	server := s.hosts[0]
	server.run("atoll fs create docs && mkdir /mnt/local && chown alice /mnt/local")
	more := "[global]\nserver min protocol = NT1\n[local]\npath = /mnt/local\nread only = no\noplocks = no\nlevel2 oplocks = no\n"
	server.writeFile("/etc/atoll/smb-docs.smb.conf", more)
	s.follow(append(blocksOf(t, "smb", ""), blocksOf(t, "smb", otherMachines)...)...)
	torture := func(share string) string {
		return "for test in " + strings.Join(strings.Fields(tests), " ") + `; do echo "suite: $test"; smbtorture //10.0.0.1/` + share +
			" -U alice%$PASSWD --option=clientminprotocol=NT1 $test || true; done"
	}
	compare(s.hosts[3], torture("docs"), torture("local"), func(output string) map[string]bool {
		passed, suite := map[string]bool{}, ""
		for _, m := range regexp.MustCompile(`(?m)^(suite|success|failure|error): (\S+)`).FindAllStringSubmatch(output, -1) {
			if m[1] == "suite" {
				suite = m[2]
			} else {
				passed[suite+" "+m[2]] = m[1] == "success"
			}
		}
		return passed
	})
}

// The local disk is a loop device, which a second tgtd serves in the same way. The tests of WRITE SAME are left out: tgt
// syncs each of their 65,536 blocks.
func TestISCSISuite(t *testing.T) {
	requireSuites(t, "suites-shares")
	need(t, "iscsi-test-cu")
	s := newSite(t, 1, 3)
	server, local := s.hosts[0], s.hosts[1]
	server.run("atoll volume create disk1 256M")
	s.follow(blocksOf(t, "iscsi", otherMachines)...)
	local.run(`truncate -s 256M disk && device=$(losetup --find --show disk) && exec 3<$device && losetup --detach $device
		systemctl start tgt
		tgtadm --lld iscsi --mode target --op new --tid 1 --targetname iqn.2026-01.invalid:local
		tgtadm --lld iscsi --mode logicalunit --op new --tid 1 --lun 1 --backing-store $device --bstype rdwr --bsoflags sync
		tgtadm --lld iscsi --mode logicalunit --op update --tid 1 --lun 1 --params thin_provisioning=1
		tgtadm --lld iscsi --mode target --op bind --tid 1 --initiator-address 10.0.0.4`)
	const suite = `iscsi-test-cu --dataloss --test "$(iscsi-test-cu --list | grep -E '^SCSI\.[^.]+$' | grep -v WriteSame | paste -sd,)" iscsi://`
	compare(s.hosts[3], suite+"10.0.0.1"+target, suite+"10.0.0.2/iqn.2026-01.invalid:local/1", func(output string) map[string]bool {
		passed := map[string]bool{}
		for _, text := range strings.Split(output, "\nSuite: ")[1:] {
			for _, test := range strings.Split(text, "\n  Test: ")[1:] {
				passed[strings.Fields(text)[0]+"."+strings.Fields(test)[0]] = regexp.MustCompile(`(?m)(^|\.\.\.)passed`).MatchString(test)
			}
		}
		return passed
	})
}
