package testplan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const exampleTable = `
test 0.5 0.5 a TestStandard
1    20  30  a TestExtended
2    10  10  a (race)
ci   8   9   e2e TestUpgrade
2    300 450 e2e TestMirror
3    200 300 e2e TestMirrorAgain
3    40  40  e2e TestConsole
`

// exampleTree has a valid plan. Pairs of a name and a text replace its files.
func exampleTree(changes ...string) fstest.MapFS {
	tree := fstest.MapFS{}
	for pair := range slices.Chunk(append([]string{
		ShardFile, "1\n", TableFile, exampleTable,
		SubjectsFile, "# A comment.\ne2e/mirror*_test.go backup\ne2e/console_test.go web\n",
		"backup/mirror/mirror.go", "", "web/app.js", "",
		"a/a_test.go", `package a
			func TestMain(m M) {}
			func TestShort(t T) {}
			func FuzzShort(f F) {}
			func Testimony() {}
			func TestStandard(t T) { tiertest.Standard(t) }
			func TestExtended(t T) { t.Run("part", func(t T) { tiertest.Extended(t) }) }`,
		"a/testdata/x_test.go", "no Go", "other/go.mod", "", "other/x_test.go", "no Go",
		"e2e/upgrade_test.go", "package e2e; func TestUpgrade(t T) {}",
		"e2e/mirror_test.go", "package e2e; func TestMirror(t T) {}",
		"e2e/mirroragain_test.go", "package e2e; func TestMirrorAgain(t T) {}",
		"e2e/console_test.go", "package e2e; func TestConsole(t T) {}",
	}, changes...), 2) {
		tree[pair[0]] = &fstest.MapFile{Data: []byte(pair[1])}
	}
	return tree
}

func load(t *testing.T, changes ...string) *Plan {
	t.Helper()
	p, err := Load(exampleTree(changes...))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func names(jobs []Job) string {
	var all []string
	for _, j := range jobs {
		all = append(all, j.Name)
	}
	return strings.Join(all, " ")
}

func TestEachTestIsInOneJob(t *testing.T) {
	for table, want := range map[string]string{
		exampleTable:                         "2 (race) 4 []; test TestStandard 1 []; 1 TestExtended 1 []; test (others) 2 [TestStandard TestExtended]; ",
		"3 1 1 a (whole)\n2 1 1 a TestShort": "2 TestShort 1 []; test TestExtended 1 []; 3 (whole) 2 [TestShort TestExtended]; ",
	} {
		got := ""
		for _, j := range load(t, TableFile, table).Jobs() {
			if j.Package == "a" {
				got += fmt.Sprintf("%s %s %d %v; ", j.Group, j.Name, len(j.Tests), j.Skip)
			}
		}
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestFaultsOfAPlanAreNamed(t *testing.T) {
	warnings, err := load(t).Check()
	if err != nil || len(warnings) > 0 {
		t.Fatal(warnings, err)
	}
	for _, c := range []struct{ file, text, want string }{
		{"a/new_test.go", "package a; func TestNew(t T) { tiertest.Extended(t) }", "a TestNew is in no shard"},
		{"a/new_test.go", "package a; func TestNew(t T) { tiertest.Standard(t) }", "a TestNew is in no shard"},
		{"e2e/new_test.go", "package e2e; func TestNew(t T) {}", "e2e TestNew is in no shard"},
		{"internal/gateway/new/new_test.go", "package a; func TestNew(t T) {}", "internal/gateway/new (race) is in no shard"},
		{"a/new_test.go", "package a; func helper(t T) { tiertest.Extended(t) }", "outside a test's own body"},
		{TableFile, exampleTable + "1 1 1 a TestGone", "there is no test a TestGone"},
		{TableFile, exampleTable + "1 1 1 gone (race)", "there is no test gone (race)"},
		{TableFile, exampleTable + "5 1 1 a TestShort", `has the group "5"`},
		{TableFile, exampleTable + "1 1 1 a TestStandard", "has two rows"},
		{TableFile, exampleTable + "1 1 a TestShort", "want a group, two numbers"},
		{TableFile, exampleTable + "test 1 1128 a TestShort", `the group "test" takes 376 s`},
		{TableFile, exampleTable + "4 1 3603 a TestShort", `the group "4" takes 1201 s`},
		{ShardFile, "0", "want one of [1 2 3 4]"},
		{SubjectsFile, "e2e/mirror* backup", "e2e TestConsole has no subject"},
		{SubjectsFile, "e2e/* backup\ne2e/gone_test.go web", "e2e/gone_test.go matches no file"},
		{SubjectsFile, "e2e/* gone", "gone: file does not exist"},
	} {
		p, err := Load(exampleTree(c.file, c.text))
		if err == nil {
			_, err = p.Check()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestGroupOverItsBudgetIsAWarning(t *testing.T) {
	for seconds, want := range map[int]int{960: 0, 961: 1, 1200: 1} {
		warnings, err := load(t, TableFile, exampleTable+fmt.Sprintf("4 1 %d a TestShort", seconds*MaxJobs(cores))).Check()
		if err != nil || len(warnings) != want {
			t.Errorf("a shard of %d s: got the warnings %q and %v, want %d", seconds, warnings, err, want)
		}
	}
}

func TestAffected(t *testing.T) {
	p := load(t)
	for _, c := range []struct{ changed, jobs, deferred string }{
		{"README.md a/notes.md e2e/upgrade_test.go webs/x.js", "", ""},
		{"a/a.go", "(race)", ""}, // The shard has TestExtended already.
		{"web/app.js", "TestConsole", ""},
		{"backup/mirror/mirror.go web/app.js", "TestConsole TestMirrorAgain", "TestMirror"},
		{"backup/mirror/mirror.go web/app.js e2e/mirror_test.go", "TestMirror TestConsole", "TestMirrorAgain"},
	} {
		jobs, deferred := p.Affected(strings.Fields(c.changed))
		if names(jobs) != c.jobs || names(deferred) != c.deferred {
			t.Errorf("%s: got %q and %q, want %q and %q", c.changed, names(jobs), names(deferred), c.jobs, c.deferred)
		}
	}
}

func TestRecordMovesNoTest(t *testing.T) {
	p := load(t, TableFile, exampleTable+"1 1 1 a TestGone", "b/b_test.go", `package b
		func TestCheap(t T) { tiertest.Standard(t) }
		func TestCostly(t T) { tiertest.Standard(t) }
		func TestWaits(t T) { tiertest.Standard(t) }
		func TestMarked(t T) { tiertest.Extended(t) }
		func TestFails(t T) { tiertest.Standard(t) }`)
	p.Record(map[ID]Cost{
		{"a", "TestStandard"}: {50, 50}, {"a", Others}: {3, 3}, {"e2e", "TestConsole"}: {0.1, 0.1},
		{"b", "TestCheap"}: {0.2, 0.2}, {"b", "TestCostly"}: {400, 400}, {"b", "TestWaits"}: {0.5, 60}, {"b", "TestMarked"}: {0.1, 0.1},
	})
	want := tableHead + strings.ReplaceAll(`test 3.0 3.0 a (others)
2 10.0 10.0 a (race)
1 20.0 30.0 a TestExtended
test 50.0 50.0 a TestStandard
test 0.2 0.2 b TestCheap
4 400.0 400.0 b TestCostly
1 0.1 0.1 b TestMarked
1 0.5 60.0 b TestWaits
3 0.1 0.1 e2e TestConsole
2 300.0 450.0 e2e TestMirror
3 200.0 300.0 e2e TestMirrorAgain
ci 8.0 9.0 e2e TestUpgrade
`, " ", "\t")
	if got := string(p.Table()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
