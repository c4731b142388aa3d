package rbd

import (
	"bytes"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// call parses a command line; what it prints goes to stderr.
func call(t *testing.T, line string) (r *rbdCall, stderr *bytes.Buffer) {
	t.Helper()
	words, opts, err := rbdParse(strings.Fields(line))
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	stderr = &bytes.Buffer{}
	_, args := rbdFind(words)
	return &rbdCall{App: &App{&cli.App{App: client.App{Err: stderr}}}, opts: opts, args: args}, stderr
}

// Every command that is offered knows all options that the installed rbd lists for it.
func TestOptionsOfInstalledRBD(t *testing.T) {
	tiertest.Extended(t)
	if out, _ := exec.Command("rbd", "--version").Output(); !bytes.Contains(out, []byte("ceph version 16.2")) {
		t.Skip("rbd 16.2 is not installed")
	}
	const refused = "config global,config pool,device attach,device detach,encryption format,group,journal,lock add,lock remove,migration," +
		"mirror,perf image iostat,perf image iotop,persistent-cache,snap limit set,trash purge schedule,watch,"
	for _, v := range rbdVerbs() {
		if strings.Contains(","+refused, ","+v.name+",") {
			continue
		}
		help, err := exec.Command("rbd", append([]string{"help"}, strings.Fields(v.name)...)...).Output()
		if err != nil {
			t.Fatalf("rbd help %s: %v", v.name, err)
		}
		usage, _, _ := strings.Cut(string(help), "\n\n")
		for _, m := range regexp.MustCompile(`--([a-z-]+)( <)?`).FindAllStringSubmatch(usage, -1) {
			if !among(m[1], rbdCommon+" "+v.options) || isSwitch(m[1]) != (m[2] == "") {
				t.Errorf("%s %s is not known", v.name, m[0])
			}
		}
	}
}

func TestGeneralOptions(t *testing.T) {
	r, _ := call(t, "-m a --mon-host b --auth_supported cephx --key k --rbd-cache ls --no-log-to-file --rbd_validate_names no -lap pool --timeout 5")
	want := map[string][]string{"mon_host": {"a", "b"}, "auth_supported": {"cephx"}, "key": {"k"}, "rbd_cache": {"true"}, "log_to_file": {"false"},
		"rbd_validate_names": {"no"}, "long": {""}, "all": {""}, "pool": {"pool"}, "timeout": {"5"}}
	if err := r.globals(); err != nil || !reflect.DeepEqual(r.opts, want) || r.Timeout != 5*time.Second {
		t.Errorf("%v, timeout %v: %v", r.opts, r.Timeout, err)
	}
	for _, line := range []string{"--setuser ceph", "--force=no", "-lZ", "--no-such", "--key"} {
		if _, _, err := rbdParse(strings.Fields(line)); err == nil {
			t.Errorf("%q is accepted", line)
		}
	}
}

func TestMapOptions(t *testing.T) {
	for line, want := range map[string]mapOptions{
		"map a --device-type krbd --options noudev --options rxbounce,queue_depth=1024":  {},
		"map a -t nbd --options try-netlink,reattach-timeout=300,log-file=/x --cookie c": {},
		"map a -o ro":                                  {readOnly: true},
		"map a -o read_only":                           {readOnly: true},
		"map a -o ro,read_write":                       {},
		"map a -o ro -o rw":                            {},
		"map a --read-only -o rw":                      {readOnly: true},
		"map a --rbd_default_map_options ro,exclusive": {readOnly: true, exclusive: true},
		"map a --exclusive -o osd_request_timeout=30":  {exclusive: true, timeout: 30 * time.Second},
		"unmap a -o noudev,force,io-timeout=0 -t nbd":  {force: true, timeout: 1000 * time.Hour},
	} {
		r, stderr := call(t, line)
		if got, err := r.mapOptions(strings.HasPrefix(line, "unmap")); got != want || err != nil || stderr.Len() > 0 {
			t.Errorf("%s: %+v, %v %s; want %+v", line, got, err, stderr, want)
		}
	}
	for line, status := range map[string]int{
		"--quiesce": 95, "--show-cookie": 95, "-o encryption-format=luks2": 95,
		"-t ggate": 95, "-o device=/dev/nbd3": 95, "-o quiesce": 95, "-o notrim": 95,
		"-o readonly": 22, "-o force": 22, "-o ro=0": 22, "-o io-timeout=x": 22, "-o _pool_ns=x": 22,
	} {
		if code, _, text := run(t, strings.Fields("rbd map a --server unix:/nowhere/s "+line)...); code != status {
			t.Errorf("%s: status %d, want %d: %s", line, code, status, text)
		}
	}
}

func TestOptionsWithoutEffectAreRefused(t *testing.T) {
	for _, option := range []string{"--thick-provision", "--mirror-image-mode snapshot", "--image-format 1", "--rbd_qos_iops_limit 100"} {
		code, _, text := run(t, strings.Fields("rbd create a -s 1 --server unix:/nowhere/s "+option)...)
		if code != 95 || !strings.Contains(text, strings.Fields(option)[0]) {
			t.Errorf("%s: status %d: %s", option, code, text)
		}
	}
}

func TestToObjects(t *testing.T) {
	got := toObjects([]extent{{1, 2, false}, {5, 6, true}, {12, 1, false}, {30, 15, false}}, 10, 45)
	if want := []extent{{0, 10, true}, {10, 10, true}, {30, 10, false}, {40, 5, false}}; !reflect.DeepEqual(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
