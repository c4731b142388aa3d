package main

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scripts/record-release.sh runs this file in the tree of the released commit, so it
// may use only what that tree has, and commandTree.

var recordTo = flag.String("record", "", "write the description of this tree's interfaces to `directory`")

// surface is a set of facts that a program may rely on, one a line. A compatible
// change only adds facts.
type surface map[string]bool

func (s surface) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

// Every command, flag, setting, RPC and Python name of the release still exists.
func TestReleasedInterfaces(t *testing.T) {
	tiertest.Standard(t)
	for name, describe := range map[string]func(*testing.T, surface){
		"commands": describeCommands, "emulations": describeEmulations, "settings": describeSettings,
		"rpc": describeRPCs, "python": describePython,
	} {
		t.Run(name, func(t *testing.T) {
			have := surface{}
			describe(t, have)
			if len(have) == 0 {
				t.Fatal("the description is empty")
			}
			if *recordTo != "" {
				text := strings.Join(slices.Sorted(maps.Keys(have)), "\n") + "\n"
				if err := os.WriteFile(*recordTo+"/"+name+".txt", []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			for line := range strings.Lines(string(recorded(t, name+".txt"))) {
				if line = strings.TrimSpace(line); !have[line] {
					t.Errorf("removed or changed since the last release: %s", line)
				}
			}
		})
	}
}

// recorded returns a file of the last release's record.
func recorded(t *testing.T, name string) []byte {
	t.Helper()
	commit, err := os.ReadFile("../../scripts/released-commit")
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(fmt.Sprintf("testdata/released/%.7s/%s", commit, name))
	if err != nil {
		t.Fatalf("%v; run scripts/record-release.sh", err)
	}
	return data
}

// describeCommands lists the commands that the manual shows, with their aliases and all their flags.
// A command is listed with the flags that it inherits, except for the global ones.
func describeCommands(_ *testing.T, s surface) {
	root := commandTree(&cli.App{})
	var visit func(c *cobra.Command, path string)
	visit = func(c *cobra.Command, path string) {
		s.add("%s", path)
		for _, alias := range c.Aliases {
			s.add("%s %s", c.Parent().CommandPath(), alias)
		}
		describe := func(f *pflag.Flag) {
			if c != root && f == root.PersistentFlags().Lookup(f.Name) {
				return
			}
			s.add("%s --%s %s", path, f.Name, f.Value.Type())
			if f.Shorthand != "" {
				s.add("%s --%s -%s", path, f.Name, f.Shorthand)
			}
		}
		c.LocalFlags().VisitAll(describe)
		c.InheritedFlags().VisitAll(describe)
		for _, sub := range c.Commands() {
			if !sub.Hidden {
				visit(sub, path+" "+sub.Name())
			}
		}
	}
	visit(root, root.Name())
}

// printed runs a command line that needs no server and returns its output.
func printed(t *testing.T, args ...string) string {
	t.Helper()
	var out, errOut bytes.Buffer
	app := &cli.App{}
	app.Out, app.Err = &out, &errOut
	if code := cli.Run(t.Context(), app, commandTree(app), args); code != 0 {
		t.Fatalf("atoll %s: exit code %d: %s", strings.Join(args, " "), code, errOut.String())
	}
	return out.String()
}

// describeEmulations lists the commands and options of rbd, curve and curve-nbd. They
// parse their own arguments, so their help is the source.
func describeEmulations(t *testing.T, s surface) {
	options := func(command, help string) {
		s.add("%s", command)
		for _, option := range regexp.MustCompile(`--[a-zA-Z][\w-]*`).FindAllString(help, -1) {
			s.add("%s %s", command, option)
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^    ([a-z-]+(?: [a-z-]+)*)(?: \((.*?)\))? +[A-Z]`).FindAllStringSubmatch(printed(t, "rbd", "help"), -1) {
		options("rbd "+m[1], printed(t, append([]string{"rbd", "help"}, strings.Fields(m[1])...)...))
		if m[2] != "" {
			s.add("rbd %s", m[2])
		}
	}
	help := printed(t, "curve", "--help")
	options("curve", help)
	for _, m := range regexp.MustCompile(`(?m)^    ([a-z]+)`).FindAllStringSubmatch(help, -1) {
		options("curve "+m[1], printed(t, "curve", m[1], "--help"))
	}
	options("curve-nbd", printed(t, "curve-nbd", "--help"))
}

// describeSettings lists the keys of the configuration file and the environment.
func describeSettings(t *testing.T, s surface) {
	for line := range strings.Lines(printed(t, "server", "--show-config", "--data", t.TempDir())) {
		s.add("%s", strings.Fields(line)[0])
	}
}

// describeRPCs lists the methods, and the messages' fields as both encodings see them.
func describeRPCs(_ *testing.T, s surface) {
	file := (&atollv1.Volume{}).ProtoReflect().Descriptor().ParentFile()
	for i := range file.Services().Len() {
		methods := file.Services().Get(i).Methods()
		for j := range methods.Len() {
			m := methods.Get(j)
			stream := map[bool]string{true: "stream "}
			s.add("rpc %s(%s%s) %s%s", m.FullName(), stream[m.IsStreamingClient()], m.Input().Name(), stream[m.IsStreamingServer()], m.Output().Name())
		}
	}
	describeMessages(s, file.Messages(), file.Enums())
}

func describeMessages(s surface, messages protoreflect.MessageDescriptors, enums protoreflect.EnumDescriptors) {
	for i := range enums.Len() {
		values := enums.Get(i).Values()
		for j := range values.Len() {
			s.add("enum %s = %d", values.Get(j).FullName(), values.Get(j).Number())
		}
	}
	for i := range messages.Len() {
		m := messages.Get(i)
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			kind := f.Kind().String()
			switch {
			case f.Message() != nil:
				kind = string(f.Message().FullName())
			case f.Enum() != nil:
				kind = string(f.Enum().FullName())
			}
			switch {
			case f.Cardinality() == protoreflect.Repeated:
				kind = "repeated " + kind
			case f.HasOptionalKeyword():
				kind = "optional " + kind
			}
			s.add("field %s = %d %s json:%s", f.FullName(), f.Number(), kind, f.JSONName())
		}
		describeMessages(s, m.Messages(), m.Enums())
	}
}

// describePython lists the public names of the module curvefs.
func describePython(t *testing.T, s surface) {
	if _, err := exec.LookPath("python3"); err != nil && *recordTo == "" {
		t.Skip("python3 is not installed")
	}
	if _, err := os.Stat("../../python/curvefs.py"); err != nil { // This also makes "go test" depend on the file.
		t.Fatal(err)
	}
	out, err := exec.Command("python3", "-B", "testdata/describe.py", "../../python").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		s.add("%s", strings.TrimSpace(line))
	}
}
