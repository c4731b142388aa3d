package main

import (
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"
	"github.com/yuin/goldmark/v2/text"
	"mvdan.cc/sh/v3/syntax"

	"github.com/atollstore/atoll/internal/server"
)

// page is what the tests need of a Markdown file.
type page struct {
	generated bool
	anchors   []string
	links     []string
	spans     []string            // spans holds the inline code.
	blocks    map[string][]string // blocks holds the fenced code, by language.
}

// tracked lists the repository's files that match the patterns.
func tracked(t *testing.T, patterns ...string) []string {
	t.Helper()
	cmd := exec.Command("git", append([]string{"ls-files", "-co", "--exclude-standard"}, patterns...)...)
	cmd.Dir = repo
	out, err := cmd.Output()
	if err != nil {
		t.Skipf("not a git checkout: %v", err)
	}
	return slices.DeleteFunc(strings.Fields(string(out)), func(name string) bool { return !exists(name) })
}

func exists(name string) bool {
	_, err := os.Stat(filepath.Join(repo, name))
	return err == nil
}

// manual parses every Markdown file, by its path in the repository.
func manual(t *testing.T) map[string]page {
	pages := map[string]page{}
	for _, name := range tracked(t, "*.md") {
		pages[name] = parsePage([]byte(readFile(t, name)))
	}
	return pages
}

func parsePage(source []byte) page {
	p := page{generated: strings.HasPrefix(string(source), generatedMark), blocks: map[string][]string{}}
	tree := parser.New(parser.WithExtensions(extension.NewTableParser())).Parse(source)
	_ = ast.Walk(tree, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if !entering {
			return ast.WalkContinue, nil
		}
		switch n := n.(type) {
		case *ast.Heading:
			p.anchors = append(p.anchors, anchor(text.NewLinesFromSegments(n.Source()).Str(source)))
		case *ast.Link:
			p.links = append(p.links, n.Destination.Value(source))
		case *ast.Image:
			p.links = append(p.links, n.Destination.Value(source))
		case *ast.CodeSpan:
			p.spans = append(p.spans, n.Value.Value(source))
		case *ast.CodeBlock:
			language, _ := n.Language(source)
			p.blocks[language] = append(p.blocks[language], n.Value.Str(source))
		}
		return ast.WalkContinue, nil
	})
	return p
}

// anchor returns the name that GitHub gives to a heading.
func anchor(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
}

// Every link leads to a file and a heading that exist, and the index lists every page.
func TestManualLinks(t *testing.T) {
	pages := manual(t)
	indexed := map[string]bool{"docs/README.md": true}
	for name, p := range pages {
		for _, link := range p.links {
			if strings.Contains(link, "://") {
				continue
			}
			file, heading, _ := strings.Cut(link, "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if !exists(target) || heading != "" && !slices.Contains(pages[target].anchors, heading) {
				t.Errorf("%s: dead link %s", name, link)
			}
			if name == "docs/README.md" {
				indexed[target] = true
			}
		}
	}
	for name := range pages {
		if strings.HasPrefix(name, "docs/") && !indexed[name] {
			t.Errorf("docs/README.md does not list %s", name)
		}
	}
}

// The pages that code, help texts and the console name exist.
func TestPagesNamedInCode(t *testing.T) {
	named := regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
	for _, file := range tracked(t, "*.go", "*.proto", "*.js", "*.html", "*.py", "*.sh", "*.yml", "Makefile") {
		for _, name := range named.FindAllString(readFile(t, file), -1) {
			if !exists(name) {
				t.Errorf("%s names %s, which does not exist", file, name)
			}
		}
	}
}

// The source files and metrics that the manual names exist, and a server accepts
// its configuration files.
func TestManualNames(t *testing.T) {
	source := regexp.MustCompile(`^(internal|cmd|e2e|scripts|deploy|bench|docs)/[a-z0-9_/-]*(\.[a-z]+)?$`)
	metric := regexp.MustCompile(`^atoll_[a-z0-9_]+`)
	pages := manual(t)
	for name, p := range pages {
		for _, span := range p.spans {
			if source.MatchString(span) && !exists(span) {
				t.Errorf("%s: there is no file %s", name, span)
			}
			if m := metric.FindString(span); m != "" && !slices.Contains(pages["docs/reference/metrics.md"].spans, m) {
				t.Errorf("%s: there is no metric %s", name, m)
			}
		}
		for _, block := range p.blocks["toml"] {
			file := filepath.Join(t.TempDir(), "atoll.toml")
			if err := os.WriteFile(file, []byte(block), 0o600); err != nil {
				t.Fatal(err)
			}
			flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
			server.AddFlags(flags)
			if _, err := server.LoadConfig(flags, []string{"ATOLL_CONFIG=" + file, "ATOLL_TOKEN=unused"}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// foreignFlags are flags of other programs that the manual names on their own.
var foreignFlags = []string{"--quota-backend-bytes"}

// Every command line in the manual has a command and flags that exist. Those in
// shell blocks, the examples of the help texts included, also have valid arguments.
func TestManualCommands(t *testing.T) {
	makefile, reference := readFile(t, "Makefile"), readFile(t, "docs/reference/cli.md")
	check := func(name, script string, complete bool) {
		calls, err := shellCalls(script)
		if err != nil {
			t.Errorf("%s: %v in:\n%s", name, err, script)
		}
		for _, call := range calls {
			switch {
			case call[0] == "atoll" || call[0] == "bin/atoll":
				if err := checkCommand(plainTree(t), call[1:], complete); err != nil {
					t.Errorf("%s: %s: %v", name, strings.Join(call, " "), err)
				}
			case slices.Contains(emulated, call[0]):
				if err := checkEmulated(call); err != nil {
					t.Errorf("%s: %s: %v", name, strings.Join(call, " "), err)
				}
			case call[0] == "make" && len(call) > 1 && !strings.Contains(makefile, "\n"+call[1]+":"):
				t.Errorf("%s: the Makefile has no target %s", name, call[1])
			}
		}
	}
	unchecked := regexp.MustCompile(`(?m)^[ $]*(sudo )?atoll [a-z-]`)
	for name, p := range manual(t) {
		for language, blocks := range p.blocks {
			for _, block := range blocks {
				if language == "sh" {
					check(name, block, true)
				} else if !p.generated && language != "console" && unchecked.MatchString(block) { // e2e/manual runs console blocks.
					t.Errorf("%s: commands belong in a block marked sh:\n%s", name, block)
				}
			}
		}
		for _, span := range p.spans {
			switch word, _, _ := strings.Cut(span, " "); {
			case word == "atoll" || word == "sudo" || word == "make" || slices.Contains(emulated, word):
				check(name, span, false)
			case name == "docs/migrate/rbd.md" && strings.HasPrefix(word, "--") && rbdKnows(word):
			case strings.HasPrefix(word, "--") && !slices.Contains(foreignFlags, word) && !strings.Contains(reference, " "+word+" "):
				t.Errorf("%s: no command has the flag %s", name, word)
			}
		}
	}
}

// rbdKnows reports whether the parser of rbd's command lines takes an option.
func rbdKnows(option string) bool {
	return checkEmulated([]string{"rbd", "--help", option, "1"}) == nil
}

// shellCalls returns the words of every simple command in a script, without a
// leading sudo or ssh.
func shellCalls(script string) (calls [][]string, err error) {
	file, err := syntax.NewParser().Parse(strings.NewReader(script), "")
	if err != nil {
		return nil, err
	}
	syntax.Walk(file, func(n syntax.Node) bool {
		call, ok := n.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 {
			return true
		}
		var words []string
		for _, w := range call.Args {
			words = append(words, strings.Trim(script[w.Pos().Offset():w.End().Offset()], `"'`))
		}
		if i := slices.Index(words, "atoll"); i > 0 && (words[0] == "sudo" || words[0] == "ssh") {
			words = words[i:]
		}
		calls = append(calls, words)
		return true
	})
	return calls, nil
}

// checkCommand parses a command line as the program would. Unless it is complete,
// arguments and the value of its last flag may be missing.
func checkCommand(root *cobra.Command, args []string, complete bool) error {
	if len(args) > 0 && (args[0] == "help" || args[0] == "COMMAND") {
		args = args[1:]
	}
	cmd, rest, err := root.Find(args)
	if err == nil && slices.Contains(emulated, cmd.Name()) {
		return checkEmulated(append([]string{cmd.Name()}, rest...))
	}
	if err != nil || cmd.DisableFlagParsing {
		return err
	}
	cmd.InitDefaultHelpFlag()
	cmd.InitDefaultVersionFlag()
	if err := cmd.ParseFlags(rest); err != nil && (complete || !strings.HasPrefix(err.Error(), "flag needs an argument")) {
		return err
	}
	rest = cmd.Flags().Args()
	switch {
	case cmd.HasSubCommands() && cmd.Name() != "snapshot" && len(rest) > 0: // It takes names beside hidden subcommands.
		return fmt.Errorf("%s has no subcommand %q", cmd.CommandPath(), rest[0])
	case complete && !cmd.Flags().Changed("help"):
		return cmd.ValidateArgs(rest)
	}
	return nil
}

// The check of commands finds what it is meant to find.
func TestCheckCommand(t *testing.T) {
	for line, valid := range map[string]bool{
		"user add anna": true, "vol create disk1 10G --replicas 2 -o json": true, "help exit-codes": true,
		"user create anna": false, "volumes ls": false, "volume ls --wide": false,
		"volume create disk1 10G --replicas two": false, "node drain": false, "rbd ls": true, "rbd lsit": false,
	} {
		if err := checkCommand(plainTree(t), strings.Fields(line), true); (err == nil) != valid {
			t.Errorf("atoll %s: %v", line, err)
		}
	}
}

// The package tree in ARCHITECTURE.md has every internal package.
func TestPackageTree(t *testing.T) {
	_, tree, _ := strings.Cut(readFile(t, "ARCHITECTURE.md"), "\ninternal/\n")
	tree, _, _ = strings.Cut(tree, "```")
	for _, file := range tracked(t, "internal/*/doc.go") {
		folder, name, _ := strings.Cut(strings.TrimPrefix(path.Dir(file), "internal/"), "/")
		_, section, listed := strings.Cut("\n"+tree, "\n  "+folder+"/")
		section, _, _ = strings.Cut(section, "\n\n")
		words := strings.FieldsFunc(section, func(r rune) bool { return strings.ContainsRune(" \n,;", r) })
		if name != "" && !strings.HasSuffix(name, "test") {
			listed = slices.Contains(words, name)
		}
		if !listed {
			t.Errorf("the package tree lacks %s", path.Dir(file))
		}
	}
}

// A letter labels the invariants of one package, and the manual has its range.
func TestInvariantLabels(t *testing.T) {
	const index = "docs/internals/invariants.md"
	defined := regexp.MustCompile(`(?m)^(?://[ \t]+(?:- )?|- \*\*)([A-Z])(\d+)(?::| +[A-Z])`)
	home, last := map[string]string{"C": "docs/internals/reliability.md"}, map[string]string{}
	for _, file := range append(tracked(t, "internal/*/doc.go"), "internal/storage/controller/owners.go", "internal/storage/segment/scan.go", "docs/internals/space.md") {
		for _, m := range defined.FindAllStringSubmatch(readFile(t, file), -1) {
			if other := home[m[1]]; other != "" && other != file {
				t.Errorf("%s defines %s%s, but the letter belongs to %s", file, m[1], m[2], other)
				continue
			}
			home[m[1]], last[m[1]] = file, m[2]
		}
	}
	for letter, n := range last {
		if row := fmt.Sprintf("| %s1–%s%s | `%s` |", letter, letter, n, home[letter]); !strings.Contains(readFile(t, index), row) {
			t.Errorf("%s lacks the row %s", index, row)
		}
	}
}
