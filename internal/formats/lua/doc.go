// Package lua is an interpreter of Lua 5.1 with the libraries that Redis gives its scripts: base,
// string, table, math, coroutine, cjson, cmsgpack, struct and bit. It runs untrusted code.
//
// # How it works
//
// [Compile] parses a text into a tree (lexer.go, parser.go) and translates that into instructions
// for a register machine (compiler.go, expressions.go). The resulting [Chunk] is immutable, and
// any number of states can run it. A [State] executes instructions (vm.go) on stacks of its own,
// so calls between Lua functions use no Go stack and coroutines need no goroutines. A local
// variable that a closure captures lives in a cell on the heap.
//
// Lua errors and aborts travel as Go panics, which [State.Run] turns into errors. Methods that
// allocate or raise errors may therefore be called only inside Run.
//
// Results match those of Redis 7.0 on x86-64 even where the manual leaves them open: the order of
// next, the length of a table with holes, the order of equal elements after a sort, conversions
// of numbers that are out of range, and the wording of errors.
//
// # Invariants
//
//	J1  Memory is charged before it is allocated. Only reachable values count against the
//	    limit (memory.go).
//	J2  The interrupt flag is checked before each instruction, and in each library loop whose
//	    work is more than one pass over its input.
//	J3  Every recursion in Go has a depth limit.
//	J4  A script cannot catch an abort, and no panic leaves Run or Compile.
//
// # What it does not do
//
// The package has no binary chunks, weak tables or finalizers, and no io, os, debug or package library.
package lua
