// Package manual runs the examples and procedures of the manual, and compares what they print with the page.
//
// An example is a fenced block of the type "console". A line that begins with "$ " is a command,
// which goes on after a backslash. The lines up to the next command are its output. A command must
// succeed, unless it ends with the comment "# fails". Two kinds of HTML comments, each on one line,
// help the test and are hidden from readers:
//
//	<!-- run: COMMAND -->   runs a command that the page takes for granted
//	<!-- retry -->          repeats each command of the next block until its output matches
//
// All examples of a page run in one root shell, in order, on an empty machine that is made of
// namespaces. The shell has the functions of testdata/functions.sh. For example, "serve FLAGS" starts a
// server, and "cluster 3" makes three machines with a server each.
//
// Each line of a page's output must be printed, in the page's order. A page may leave lines out,
// and "..." stands for any text. Spacing, numbers with their units, dates and IDs are not compared.
//
// # Procedures
//
// On the pages of docs/admin, the blocks of the type "sh" run too. After the last one, all servers are stopped
// and started again; each cluster must then be healthy and have its media and data. Readers' comments count:
//
//	# on MACHINE, # in MACHINE   the command runs there; alone on a line, the rest of the block does
//	# prints WORD                the output replaces that word in later commands
//	# wait for HEALTHY           the test waits for that after the command
//
// These hidden comments help:
//
//	<!-- let: WORD = COMMAND -->     the command's output replaces that word from here on
//	<!-- type: TEXT: WORD... -->     the next block's commands with that text get a terminal, and each word as a line
//	<!-- exit: N -->                 the next block's commands must exit with N
//	<!-- interrupt: TEXT, TEXT -->   the next block's commands with such a text are interrupted after 2 s
//
// Any other block there, and one that cannot run here, needs one of these before it:
//
//	<!-- input: COMMAND -->            the block is that command's standard input
//	<!-- elsewhere: PACKAGE.TEST -->   that test covers the block
//	<!-- not run: REASON -->           no test can
package manual
