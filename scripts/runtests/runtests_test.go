package main

import (
	"encoding/json"
	"strings"
	"testing"
	"testing/fstest"
)

func TestReport(t *testing.T) {
	const pass = `{"Action":"pass","Package":"p","Test":"TestA"}` + "\n"
	logged := func(text string) string {
		return pass + `{"Action":"output","Package":"p","Test":"TestB","Output":"    b_test.go:1: ` + text + `\n"}` + "\n"
	}
	const skip = `{"Action":"skip","Package":"p","Test":"TestB"}`
	for _, c := range []struct {
		name, in   string
		strict, ok bool
		want       string
	}{
		{"nothing ran", "", false, false, "0 passed, 0 failed"},
		{"missing program", logged("no fio") + skip, false, true, "no fio\n  p TestB\n1 passed, 0 failed, 1 skipped"},
		{"missing program in CI", logged("no fio") + skip, true, false, "no fio\n1 passed, 1 failed, 0 skipped"},
		{"tier in CI", logged("tier: long") + skip, true, true, "1 passed, 0 failed, 1 skipped"},
		{"failure", logged("wrong") + `{"Action":"fail","Package":"p","Test":"TestB"}`, false, false, "FAILED p TestB\n  b_test.go:1: wrong\n"},
		{"timeout", logged("hung") + `{"Action":"fail","Package":"p"}`, false, false, "hung"},
	} {
		var out strings.Builder
		if err := report(strings.NewReader(c.in), &out, c.strict); (err == nil) != c.ok || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s: %v, with the report:\n%s", c.name, err, &out)
		}
	}
}

func TestReportEndsWithRepeats(t *testing.T) {
	const command = "ATOLL_TIER=standard go test -race"
	for _, c := range []struct{ name, events, want string }{
		{"subtest", "output,TestA,seed: ATOLL_SEED=7;output,TestA,seed: ATOLL_SEED=8;fail,TestA/b,;fail,TestA,", "ATOLL_SEED=7 " + command + " -run '^TestA$'"},
		{"another's seed", "output,TestB,seed: ATOLL_SEED=7;pass,TestB,;fail,TestA,", command + " -run '^TestA$'"},
		{"timeout", "run,TestB,;output,TestB,x;pause,TestB,;run,TestA,;output,TestA,x", command + " -run '^TestA$'"},
		{"leak after the tests", "run,TestA,;pass,TestA,", command},
	} {
		var in, out strings.Builder
		for text := range strings.SplitSeq(c.events+";fail,,", ";") {
			f := strings.Split(text, ",")
			_ = json.NewEncoder(&in).Encode(event{Action: f[0], Test: f[1], Output: f[2], Package: module + "/p", Command: command})
		}
		err := report(strings.NewReader(in.String()), &out, true)
		if err == nil || !strings.HasSuffix(out.String(), "skipped\nrepeat: "+c.want+" ./p\n") {
			t.Errorf("%s: %v, with the report:\n%s", c.name, err, &out)
		}
	}
}

func TestListExtended(t *testing.T) {
	tree := fstest.MapFS{
		"a/a_test.go": {Data: []byte("package a; func TestX(t T) { tiertest.Extended(t) }; func TestY(t T) { tiertest.Long(t) }")},
		"b/b_test.go": {Data: []byte("package b; func TestX(t T) {}")},
	}
	var out strings.Builder
	if err := listExtended(tree, &out); err != nil || out.String() != "./a TestX\n" {
		t.Errorf("got %q, %v", &out, err)
	}
	tree["b/b_test.go"].Data = []byte("package b; func helper(t T) { tiertest.Extended(t) }")
	if listExtended(tree, &out) == nil {
		t.Error("a mark in a helper is accepted")
	}
}
