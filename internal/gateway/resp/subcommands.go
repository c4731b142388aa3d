package resp

import (
	"fmt"
	"strings"
)

// subcommandArity gives the argument count of each subcommand of the commands that take keys. Like a command, a
// subcommand that is unknown or has the wrong number of arguments is refused before it is queued or called by a script.
var subcommandArity = map[string]int{
	"xgroup|create": -5, "xgroup|createconsumer": 5, "xgroup|delconsumer": 5, "xgroup|destroy": 4, "xgroup|help": 2, "xgroup|setid": -5,
	"xinfo|consumers": 4, "xinfo|groups": 3, "xinfo|help": 2, "xinfo|stream": -3,
	"object|encoding": 3, "object|freq": 3, "object|help": 2, "object|idletime": 3, "object|refcount": 3,
}

// wrongArity reports whether a request of n words violates an arity. A negative arity is a minimum.
func wrongArity(arity, n int) bool { return arity > 0 && n != arity || n < -arity }

// lacksSubcommand reports whether a request of the right arity names an unknown subcommand.
func (cmd *command) lacksSubcommand(a [][]byte) bool {
	return cmd.subcommands != nil && len(a) > 1 && subcommandArity[cmd.name+"|help"] != 0 && cmd.subcommand(a[1]) == nil
}

// subcommandProblem returns the error for an unknown subcommand or a wrong argument count, or "".
func (cmd *command) subcommandProblem(a [][]byte) string {
	if cmd.subcommands == nil || len(a) < 2 {
		return ""
	}
	if cmd.lacksSubcommand(a) {
		return fmt.Sprintf("ERR unknown subcommand '%.128s'. Try %s HELP.", a[1], strings.ToUpper(cmd.name))
	}
	if sub := cmd.subcommand(a[1]); sub != nil && wrongArity(subcommandArity[sub.name], len(a)) {
		return "ERR wrong number of arguments for '" + sub.name + "' command"
	}
	return ""
}
