package rbd

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"

	"go.uber.org/goleak"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run runs a command line and returns its exit code and what it printed.
func run(t *testing.T, args ...string) (code int, out, err string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	app := &cli.App{App: client.App{In: strings.NewReader(""), Out: &stdout, Err: &stderr}}
	root := cli.New(app, "test")
	root.AddCommand(Command(app))
	code = cli.Run(t.Context(), app, root, args)
	return code, stdout.String(), stderr.String()
}

// tooWide returns the lines that do not fit a terminal.
func tooWide(text string) (wide []string) {
	for _, l := range strings.Split(text, "\n") {
		if utf8.RuneCountInString(l) > client.Columns {
			wide = append(wide, l)
		}
	}
	return wide
}
