package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// step is one command of a page.
type step struct {
	line    int
	command string
	output  []string
	retry   bool
	exit    int    // exit is the wanted exit code, or anyFailure.
	stdin   string // stdin is empty for none.
	defines string // The command's output replaces this word in later steps.
}

const anyFailure = -1

// page is what the tests need of a page of the manual.
type page struct {
	steps     []step
	elsewhere []string // elsewhere names the tests that cover blocks which do not run here.
	faults    []string // faults describes the blocks and hidden comments that break the rules for procedures.
}

var (
	hidden      = regexp.MustCompile(`^<!-- ([a-z ]+)(?:: (.+))? -->$`)
	machineNote = regexp.MustCompile(`(?:^|\s)# (?:on|in) ([\w.]+)(?::|$)`)
	printsNote  = regexp.MustCompile(`\s# prints (\S+)$`)
)

// parse reads a page. Blocks of shell commands run only if it has procedures.
func parse(text string, procedures bool) (p page) {
	lines := strings.Split(text, "\n")
	notes := map[string]string{} // These hidden comments apply to the next block.
	for i := 0; i < len(lines); i++ {
		line := strings.TrimSpace(lines[i])
		if m := hidden.FindStringSubmatch(line); m != nil {
			p.addHidden(i+1, m[1], m[2], notes)
		} else if language, opens := strings.CutPrefix(line, "```"); opens {
			first := i + 1
			for i++; i < len(lines) && strings.TrimSpace(lines[i]) != "```"; {
				i++
			}
			if procedures || language == "console" {
				p.addBlock(first, language, lines[first:i], notes)
			}
			clear(notes)
		}
	}
	return p
}

func (p *page) addHidden(line int, kind, value string, notes map[string]string) {
	switch kind {
	case "run":
		p.steps = append(p.steps, step{line: line, command: value})
	case "let":
		word, command, _ := strings.Cut(value, " = ")
		p.steps = append(p.steps, step{line: line, command: command, defines: word})
	case "retry":
		notes[kind] = kind
	case "type", "exit", "interrupt", "input", "elsewhere", "not run":
		notes[kind] = value
	default:
		p.faults = append(p.faults, fmt.Sprintf("line %d: unknown comment %q", line, kind))
	}
}

// addBlock adds the block whose fence is in the given line.
func (p *page) addBlock(fence int, language string, lines []string, notes map[string]string) {
	switch {
	case notes["elsewhere"] != "":
		p.elsewhere = append(p.elsewhere, notes["elsewhere"])
	case notes["not run"] != "":
	case notes["input"] != "":
		p.steps = append(p.steps, step{line: fence, command: notes["input"], stdin: strings.Join(lines, "\n") + "\n"})
	case language == "console" || language == "sh":
		p.addCommands(fence, language == "console", lines, notes)
	default:
		p.faults = append(p.faults, fmt.Sprintf(`line %d: the block does not run; give it an "input", "elsewhere" or "not run" comment`, fence))
	}
}

func (p *page) addCommands(fence int, prompts bool, lines []string, notes map[string]string) {
	machine, before := "", len(p.steps)
	for i := 0; i < len(lines); i++ {
		line := strings.TrimSpace(lines[i])
		command, prompted := strings.CutPrefix(line, "$ ")
		switch {
		case line == "":
		case prompts && !prompted:
			if last := len(p.steps) - 1; last >= 0 {
				p.steps[last].output = append(p.steps[last].output, line)
			}
		case strings.HasPrefix(line, "#"):
			if m := machineNote.FindStringSubmatch(line); m != nil {
				machine = m[1]
			}
		default:
			s := step{line: fence + i + 1, command: command, retry: notes["retry"] != ""}
			for strings.HasSuffix(s.command, `\`) && i+1 < len(lines) {
				i++
				s.command += "\n" + strings.TrimSpace(lines[i])
			}
			if strings.HasSuffix(s.command, "# fails") {
				s.exit = anyFailure
			}
			if !prompts {
				s = s.inProcedure(machine, notes)
			}
			p.steps = append(p.steps, s)
		}
	}
	if len(p.steps) == before {
		p.faults = append(p.faults, fmt.Sprintf("line %d: the block has no command", fence))
	}
}

// inProcedure adds what a reader of a procedure does besides typing the command.
func (s step) inProcedure(machine string, notes map[string]string) step {
	text := s.command
	if flags, is := strings.CutPrefix(text, "atoll server "); is {
		s.command = "serve " + flags
	}
	if notes["exit"] != "" {
		s.exit, _ = strconv.Atoi(notes["exit"]) // Anything else demands success.
	}
	if m := printsNote.FindStringSubmatch(text); m != nil {
		s.defines = m[1]
	}
	if part, words, is := strings.Cut(notes["type"], ": "); is && strings.Contains(text, part) {
		s.command, s.stdin = "SHELL=bash script -qec "+quote(s.command)+" /dev/null", strings.ReplaceAll(words, " ", "\n")+"\n"
	}
	for part := range strings.SplitSeq(notes["interrupt"], ", ") {
		if part != "" && strings.Contains(text, part) {
			s.command = "timeout -s INT 2 bash -c " + quote(s.command) + " || [ $? = 124 ]"
		}
	}
	if strings.Contains(text, "# wait for HEALTHY") {
		s.command = "{ " + s.command + "\n} && healthy"
	}
	if m := machineNote.FindStringSubmatch(text); m != nil {
		machine = m[1]
	}
	if machine != "" {
		s.command = "on " + machine + " " + quote(s.command)
	}
	return s
}

func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

// variable matches what differs between runs: IDs, months, ages, and numbers with their units.
var variable = regexp.MustCompile(`just now|\b(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b|\b[0-9a-f]{8,}\b|\d[\d.,]*( ?([KMGTP]iB|[kMGT]?B|[µm]?s|min|m|h|d|(second|minute|hour|day)s?)(\d[\d.ms]*)?\b)?( ago)?`)

func normalize(line string) string {
	return variable.ReplaceAllString(strings.Join(strings.Fields(line), " "), "#")
}

// firstMissing returns the first line of want that the output lacks, or "".
func firstMissing(want []string, output string) string {
	printed := strings.Split(output, "\n")
	for _, line := range want {
		if line == "..." {
			continue
		}
		parts := strings.Split(line, "...")
		for i, part := range parts {
			parts[i] = regexp.QuoteMeta(normalize(part))
		}
		pattern := regexp.MustCompile("^" + strings.Join(parts, ".*") + "$")
		for len(printed) > 0 && !pattern.MatchString(normalize(printed[0])) {
			printed = printed[1:]
		}
		if len(printed) == 0 {
			return line
		}
		printed = printed[1:]
	}
	return ""
}

func TestParse(t *testing.T) {
	got := parse("<!-- run: serve -->\n```sh\n$ no\n```\n<!-- retry -->\n```console\n$ a \\\n  b\nout\n```\n```console\n$ c # fails\n```\n", false)
	want := page{steps: []step{
		{line: 1, command: "serve"}, {line: 7, command: "a \\\nb", output: []string{"out"}, retry: true}, {line: 12, command: "c # fails", exit: anyFailure},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestParseProcedures(t *testing.T) {
	got := parse(strings.Join([]string{
		"<!-- exit: 8 -->", "```sh", "# on h2", "atoll server -x", "b # in h3: why", "```",
		"```sh", "c # prints WORD", "```",
		"<!-- input: cat -->", "```toml", "a = 1", "```",
		"<!-- elsewhere: e2e.TestX -->", "```sh", "no", "```",
		"<!-- not run: why -->", "```sh", "no", "```",
		"<!-- not run -->", "```toml", "```",
		"<!-- runs: typo -->", "```console", "no prompt", "```",
	}, "\n"), true)
	want := []step{
		{line: 4, command: "on h2 'serve -x'", exit: 8}, {line: 5, command: "on h3 'b # in h3: why'", exit: 8},
		{line: 8, command: "c # prints WORD", defines: "WORD"}, {line: 11, command: "cat", stdin: "a = 1\n", output: []string{"no prompt"}},
	}
	if !reflect.DeepEqual(got.steps, want) || !reflect.DeepEqual(got.elsewhere, []string{"e2e.TestX"}) || len(got.faults) != 3 {
		t.Errorf("got %+v", got)
	}
}

// Every block of the admin pages runs, or names a test that exists, or says why it cannot run.
func TestAdminBlocksAreCovered(t *testing.T) {
	names, _ := filepath.Glob("../../docs/admin/*.md")
	if len(names) == 0 {
		t.Fatal("there are no admin pages")
	}
	for _, name := range names {
		text, err := os.ReadFile(name)
		must(t, err)
		p := parse(string(text), true)
		for _, fault := range p.faults {
			t.Errorf("%s: %s", name, fault)
		}
		for _, test := range p.elsewhere {
			dir, function, _ := strings.Cut(test, ".")
			files, _ := filepath.Glob("../../" + dir + "/*_test.go")
			if !slices.ContainsFunc(files, func(file string) bool {
				source, err := os.ReadFile(file)
				must(t, err)
				return strings.Contains(string(source), "\nfunc "+function+"(t *testing.T)")
			}) {
				t.Errorf("%s: there is no test %s", name, test)
			}
		}
	}
}

func TestFirstMissing(t *testing.T) {
	const output = "NAME  SIZE\ndata  1.5 GiB  3 s ago\nid deadbeefcafe took 1m2.5s\nHEALTHY\n"
	for page, want := range map[string]string{
		"NAME SIZE|data 900 MiB just now|id 0123456789ab took 5 ms": "",
		"...|data ...|HEALTHY": "",
		"HEALTHY|NAME SIZE":    "NAME SIZE",
		"NAME":                 "NAME",
		"DEGRADED":             "DEGRADED",
	} {
		if got := firstMissing(strings.Split(page, "|"), output); got != want {
			t.Errorf("%s: %q is missing, want %q", page, got, want)
		}
	}
}
