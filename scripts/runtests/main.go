// Runtests has the parts of scripts/test.sh that a shell does badly.
//
//	runtests extended   prints each package that has extended tests, with their names
//	runtests report     reads "go test -json", and prints failures, skips, counts and the commands that repeat failures
//	runtests runtime    prints the archive of the runtime for tests in virtual time; it takes -race
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/atollstore/atoll/internal/testing/sim/overlay"
)

func main() {
	var err error
	switch strings.Join(os.Args[1:], " ") {
	case "extended":
		err = listExtended(os.DirFS("."), os.Stdout)
	case "report":
		err = report(os.Stdin, os.Stdout, os.Getenv("CI") != "")
	case "runtime", "runtime -race":
		var archive string
		archive, err = overlay.Runtime([]overlay.Patch{overlay.IdleMutexes}, os.Args[2:]...)
		fmt.Println(archive)
	default:
		err = fmt.Errorf("usage: runtests extended|report|runtime")
	}
	if err != nil {
		if !errors.Is(err, errFailed) {
			fmt.Fprintln(os.Stderr, "runtests:", err)
		}
		os.Exit(1)
	}
}
