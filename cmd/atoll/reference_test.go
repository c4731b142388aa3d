package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/emicklei/proto"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var rewrite = flag.Bool("rewrite", false, "write the generated pages of docs/reference")

// repo is the repository's root, seen from this package.
const repo = "../.."

// generatedMark is the first line of a generated page.
const generatedMark = "<!-- Generated from the code by \"make docs\". Do not edit. -->\n"

// The generated references say what the code says.
func TestReferences(t *testing.T) {
	tiertest.Standard(t)
	for name, generate := range map[string]func(*testing.T, *bytes.Buffer){
		"cli": cliReference, "configuration": configReference, "api": apiReference, "metrics": metricsReference,
	} {
		t.Run(name, func(t *testing.T) {
			b := bytes.NewBufferString(generatedMark + "\n")
			generate(t, b)
			want := strings.TrimRight(b.String(), "\n") + "\n"
			page := "docs/reference/" + name + ".md"
			if *rewrite {
				if err := os.WriteFile(filepath.Join(repo, page), []byte(want), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if readFile(t, page) != want {
				t.Errorf(`%s is stale; run "make docs"`, page)
			}
		})
	}
}

// readFile reads a file by its path in the repository.
func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repo, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// plainTree returns the command tree with defaults that depend neither on the
// environment nor on the user.
func plainTree(t *testing.T) *cobra.Command {
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "ATOLL_") {
			t.Setenv(name, "") // Setenv restores the variable after the test.
			os.Unsetenv(name)
		}
	}
	root := commandTree(&cli.App{})
	root.InitDefaultCompletionCmd()
	srv, _, err := root.Find([]string{"server"})
	if err != nil {
		t.Fatal(err)
	}
	srv.Flags().Lookup("data").DefValue = "/var/lib/atoll"
	return root
}

// prose escapes what Markdown would interpret in plain text.
func prose(s string) string {
	return strings.NewReplacer("|", `\|`, "<", "&lt;", "*", `\*`).Replace(s)
}

func cliReference(t *testing.T, b *bytes.Buffer) {
	b.WriteString(`# Command reference

The same text is in ` + "`atoll COMMAND --help`" + ` and in the man pages. The options of [atoll](#atoll) apply to every
command. Results go to standard output; progress, hints and errors go to standard error.

`)
	writeCommand(t, b, plainTree(t))
}

// repeated matches what cobra adds to every command, and a single page needs once.
var repeated = regexp.MustCompile("(?s)### Options inherited from parent commands\n\n```\n.*?```\n\n|### Options\n\n```\n```\n\n|### SEE ALSO.*|### Synopsis\n\n")

// writeCommand writes the section of a command and those of its subcommands.
func writeCommand(t *testing.T, b *bytes.Buffer, c *cobra.Command) {
	c.DisableAutoGenTag = true
	c.InitDefaultHelpFlag()
	if err := c.Flags().MarkHidden("help"); err != nil {
		t.Fatal(err)
	}
	if c.Long != "" {
		c.Long = "```text\n" + strings.TrimSpace(c.Long) + "\n```" // The text is laid out for a terminal.
	}
	var section strings.Builder
	c.InitDefaultHelpFlag()
	cli.ShortenBoolFlags(c)
	if err := doc.GenMarkdown(c, &section); err != nil {
		t.Fatal(err)
	}
	b.WriteString(strings.NewReplacer("### Examples\n\n```", "Examples:\n\n```sh", "### Options", "Options:").Replace(repeated.ReplaceAllString(section.String(), "")))
	if len(c.Aliases) > 0 {
		fmt.Fprintf(b, "Aliases: `%s`\n\n", strings.Join(c.Aliases, "`, `"))
	}
	subs := slices.DeleteFunc(slices.Clone(c.Commands()), func(sub *cobra.Command) bool { return sub.Hidden || sub.Name() == "help" })
	if len(subs) > 0 {
		b.WriteString("| command | purpose |\n|---|---|\n")
		for _, sub := range subs {
			fmt.Fprintf(b, "| [%s](#%s) | %s |\n", sub.Name(), anchor(sub.CommandPath()), prose(sub.Short))
		}
		b.WriteString("\n")
	}
	for _, sub := range subs {
		if c.Name() != "completion" { // Its subcommands have cobra's own texts, one for each shell.
			writeCommand(t, b, sub)
		} else {
			fmt.Fprintf(b, "## %s\n\nPrints the script; its help says how to install it.\n\n", sub.CommandPath())
		}
	}
}

func configReference(t *testing.T, b *bytes.Buffer) {
	b.WriteString(`# Configuration reference

These are the settings of ` + "`atoll server`" + `. Each is a flag (` + "`--disk-limit`" + `), an environment variable
(` + "`ATOLL_DISK_LIMIT`) and a key in the TOML file (`disk-limit`" + `). [Running a server](../admin/server.md#settings)
explains precedence and the syntax of values.

| setting | default | meaning |
|---|---|---|
`)
	flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
	server.AddFlags(flags)
	cfg, err := server.LoadConfig(flags, []string{"ATOLL_CONFIG=" + os.DevNull})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range cfg.Settings() {
		f := flags.Lookup(s.Key)
		value, usage := f.DefValue, prose(f.Usage)
		if f.Value.Type() == "stringSlice" {
			value, usage = s.Value, usage+" (list)"
		}
		switch {
		case s.Key == "data":
			value = "`/var/lib/atoll` for root, else `~/.local/share/atoll`"
		case value != "":
			value = "`" + value + "`"
		}
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", s.Key, value, usage)
	}
}

func apiReference(t *testing.T, b *bytes.Buffer) {
	const source = "internal/api/atoll.proto"
	def, err := proto.NewParser(strings.NewReader(readFile(t, source))).Parse()
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(b, `# API reference

The calls and messages of the control API, from [atoll.proto](../../%s).
[The HTTP API](../guide/http-api.md) explains how to call them. Fields have their JSON names here.

## Error codes

| code | exit code of the command line | meaning |
|---|---|---|
`, source)
	for _, kind := range atoll.Kinds() {
		fmt.Fprintf(b, "| `%s` | %d | %s |\n", api.KindName(kind), client.ExitCode(kind), prose(kind.Error()))
	}
	messages := map[string]bool{}
	proto.Walk(def, proto.WithMessage(func(m *proto.Message) { messages[m.Name] = true }))
	typeName := func(name string) string {
		if messages[name] {
			return fmt.Sprintf("[%s](#%s)", name, anchor(name))
		}
		return strings.TrimPrefix(name, "google.protobuf.")
	}
	proto.Walk(def, proto.WithService(func(s *proto.Service) {
		fmt.Fprintf(b, "\n## %s\n\n%s\n\n| call | request | response | meaning |\n|---|---|---|---|\n", s.Name, comment(s.Comment))
		for _, e := range s.Elements {
			if r, ok := e.(*proto.RPC); ok {
				response := typeName(r.ReturnsType)
				if r.StreamsReturns {
					response = "stream of " + response
				}
				fmt.Fprintf(b, "| `%s` | %s | %s | %s |\n", r.Name, typeName(r.RequestType), response, comment(r.Comment, r.InlineComment))
			}
		}
	}))
	b.WriteString("\n## Messages\n")
	proto.Walk(def, proto.WithMessage(func(m *proto.Message) { writeMessage(t, b, m, typeName) }))
}

func writeMessage(t *testing.T, b *bytes.Buffer, m *proto.Message, typeName func(string) string) {
	fmt.Fprintf(b, "\n### %s\n\n", m.Name)
	if text := comment(m.Comment); text != "" {
		b.WriteString(text + "\n\n")
	}
	rows := ""
	row := func(f *proto.Field, kind string) {
		name := regexp.MustCompile(`_.`).ReplaceAllStringFunc(f.Name, func(s string) string { return strings.ToUpper(s[1:]) })
		rows += fmt.Sprintf("| `%s` | %s | %s |\n", name, kind+typeName(f.Type), comment(f.Comment, f.InlineComment))
	}
	for _, e := range m.Elements {
		switch f := e.(type) {
		case *proto.NormalField:
			switch {
			case f.Repeated:
				row(f.Field, "list of ")
			case f.Optional:
				row(f.Field, "optional ")
			default:
				row(f.Field, "")
			}
		case *proto.MapField:
			row(f.Field, "map of "+f.KeyType+" to ")
		case *proto.Comment, *proto.Reserved:
		default:
			t.Errorf("message %s has a %T, which the reference cannot show", m.Name, e)
		}
	}
	if rows == "" {
		b.WriteString("No fields.\n")
		return
	}
	b.WriteString("| field | type | meaning |\n|---|---|---|\n" + rows)
}

// comment joins comments into one line.
func comment(all ...*proto.Comment) string {
	var words []string
	for _, c := range all {
		if c != nil {
			words = append(words, strings.Fields(strings.Join(c.Lines, " "))...)
		}
	}
	return prose(strings.Join(words, " "))
}

// described takes apart Desc.String, the only view that a Desc gives of itself.
var described = regexp.MustCompile(`^Desc{fqName: "(\w+)", help: (".*"), unit: .*constLabels: {(.*)}, variableLabels: {(.*)}}$`)

func metricsReference(t *testing.T, b *bytes.Buffer) {
	b.WriteString(`# Metrics reference

Every server exports these at ` + "`/metrics`" + `, together with the usual ` + "`go_*` and `process_*`" + ` metrics.
[Monitoring](../admin/monitoring.md#metrics) says which to watch.

| metric | type | labels | meaning |
|---|---|---|---|
`)
	var rows []string
	code := servertest.Run(func(s *server.Server) int {
		families, err := s.Metrics().Gather()
		if err != nil {
			t.Error(err)
		}
		types := map[string]string{}
		for _, f := range families {
			types[f.GetName()] = strings.ToLower(f.GetType().String())
		}
		descs := make(chan *prometheus.Desc)
		go func() {
			s.Metrics().Describe(descs)
			close(descs)
		}()
		for d := range descs {
			m := described.FindStringSubmatch(d.String())
			if m == nil {
				t.Errorf("cannot parse %s", d)
			} else if strings.HasPrefix(m[1], "atoll_") {
				help, _ := strconv.Unquote(m[2])
				labels := strings.Fields(regexp.MustCompile(`="[^"]*"|,`).ReplaceAllString(m[3]+","+m[4], " "))
				rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", m[1], metricType(m[1], types), strings.Join(labels, ", "), prose(help)))
			}
		}
		return 0
	})
	if code != 0 {
		t.Fatal("the server failed")
	}
	slices.Sort(rows)
	b.WriteString(strings.Join(slices.Compact(rows), ""))
}

// metricType returns the type that was gathered. A metric without a series has
// none yet, so its name decides, by Prometheus's conventions.
func metricType(name string, gathered map[string]string) string {
	switch {
	case gathered[name] != "":
		return gathered[name]
	case strings.HasSuffix(name, "_total"):
		return "counter"
	case strings.HasSuffix(name, "_seconds"):
		return "histogram"
	}
	return "gauge"
}
