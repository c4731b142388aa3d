package resp

import (
	"bytes"
	_ "embed"
	"maps"
	"slices"
	"strings"
)

// commandDocs is what COMMAND DOCS answers. "# group" begins a group, and every other line is
// "name syntax ; summary". A subcommand is named "command|subcommand". In the syntax:
//
//	WORD        a keyword
//	name:i      a value: i integer, d double, t time, k key; else a string, a key or a pattern by its name
//	WORD=x      x after a keyword
//	[x]  (x)    x is optional; x is a group
//	x | y       one of them
//	x...        x repeats
//
//go:embed commanddocs.txt
var commandDocs string

// commandDoc is one line of commandDocs.
type commandDoc struct{ group, syntax, summary string }

// eachCommandDoc calls fn for each line of commandDocs.
func eachCommandDoc(fn func(name string, doc commandDoc)) {
	var group string
	for line := range strings.Lines(commandDocs) {
		usage, summary, _ := strings.Cut(strings.TrimSpace(line), " ; ")
		name, rest, _ := strings.Cut(usage, " ")
		if name == "#" {
			group = rest
		} else {
			fn(name, commandDoc{group, rest, summary})
		}
	}
}

// argument is a node of a command's syntax, as COMMAND DOCS has it.
type argument struct {
	name, kind, token                 string
	optional, multiple, multipleToken bool
	parts                             []argument
}

// syntaxWords is what is left to parse of a syntax.
type syntaxWords []string

func parseSyntax(syntax string) []argument {
	for _, mark := range []string{"[", "]", "(", ")", "=", "..."} {
		syntax = strings.ReplaceAll(syntax, mark, " "+mark+" ")
	}
	words := syntaxWords(strings.Fields(syntax))
	return words.sequence()
}

// take removes the next word if it is this one.
func (w *syntaxWords) take(word string) bool {
	found := len(*w) > 0 && (*w)[0] == word
	if found {
		*w = (*w)[1:]
	}
	return found
}

func (w *syntaxWords) sequence() (list []argument) {
	for len(*w) > 0 && !strings.Contains("|])", (*w)[0]) {
		list = append(list, w.item())
	}
	return list
}

func (w *syntaxWords) item() (arg argument) {
	word := (*w)[0]
	*w = (*w)[1:]
	switch {
	case word == "[" || word == "(":
		choices := []argument{combine("block", w.sequence())}
		for w.take("|") {
			choices = append(choices, combine("block", w.sequence()))
		}
		arg = combine("oneof", choices)
		arg.optional = w.take("]") || !w.take(")")
	case w.take("="):
		arg = w.item()
		arg.token = word
		return arg
	case word == strings.ToUpper(word):
		arg = argument{name: strings.ToLower(word), kind: "pure-token", token: word}
	default:
		arg = valueArgument(word)
	}
	if w.take("...") {
		arg.multiple, arg.multipleToken = true, arg.token != ""
	}
	return arg
}

func valueArgument(word string) argument {
	name, letter, _ := strings.Cut(word, ":")
	kind := map[string]string{"": "string", "i": "integer", "d": "double", "t": "unix-time", "k": "key"}[letter]
	if name == "key" || name == "pattern" {
		kind = name
	}
	return argument{name: name, kind: kind}
}

// combine makes one argument of several, named after them.
func combine(kind string, parts []argument) argument {
	if len(parts) == 1 {
		return parts[0]
	}
	names := make([]string, len(parts))
	for i, part := range parts {
		names[i] = part.name
	}
	return argument{name: strings.Join(names, "_"), kind: kind, parts: parts}
}

// commandDocs answers COMMAND DOCS, which leaves out unknown names.
func (c *conn) commandDocs(names [][]byte) {
	all := c.l.s.commands
	chosen := all
	if len(names) > 0 {
		chosen = map[string]*command{}
	}
	for _, name := range names {
		parent, sub, isSub := bytes.Cut(name, []byte("|"))
		cmd := c.l.s.find(parent)
		if cmd != nil && isSub {
			cmd = cmd.subcommand(sub)
		}
		if cmd != nil {
			chosen[cmd.name] = cmd
		}
	}
	c.mapping(len(chosen))
	for _, name := range slices.Sorted(maps.Keys(chosen)) {
		c.commandDoc(chosen[name])
	}
}

func (c *conn) commandDoc(cmd *command) {
	args := parseSyntax(cmd.doc.syntax)
	c.text(cmd.name)
	c.mapping(2 + min(len(args), 1) + min(len(cmd.subcommands), 1))
	c.texts("summary", cmd.doc.summary, "group", cmd.doc.group)
	c.arguments(args)
	if len(cmd.subcommands) > 0 {
		c.text("subcommands")
		c.mapping(len(cmd.subcommands))
		for _, sub := range cmd.subcommands {
			c.commandDoc(sub)
		}
	}
}

// arguments adds the entry "arguments" to a map, unless there are none.
func (c *conn) arguments(args []argument) {
	if len(args) == 0 {
		return
	}
	c.text("arguments")
	c.array(len(args))
	for _, arg := range args {
		flags := flagNames(namedFlag{arg.optional, "optional"}, namedFlag{arg.multiple, "multiple"}, namedFlag{arg.multipleToken, "multiple_token"})
		c.mapping(2 + min(len(arg.token), 1) + min(len(flags), 1) + min(len(arg.parts), 1))
		c.texts("name", arg.name, "type", arg.kind)
		if arg.token != "" {
			c.texts("token", arg.token)
		}
		if len(flags) > 0 {
			c.text("flags")
			c.set(len(flags))
			for _, flag := range flags {
				c.status(flag)
			}
		}
		c.arguments(arg.parts)
	}
}

type namedFlag struct {
	set  bool
	name string
}

// flagNames returns the names of the flags that are set.
func flagNames(flags ...namedFlag) (names []string) {
	for _, f := range flags {
		if f.set {
			names = append(names, f.name)
		}
	}
	return names
}

func (c *conn) texts(list ...string) {
	for _, s := range list {
		c.text(s)
	}
}
