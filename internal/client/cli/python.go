package cli

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/python"
)

// pythonCommand is "atoll python".
func (a *App) pythonCommand() *cobra.Command {
	var env, wheel bool
	var dir string
	cmd := &cobra.Command{
		Use:     "python",
		Short:   "Print the curvefs module for Python",
		GroupID: "use",
		Long: `Print curvefs.py, the module that lets Python scripts written for Curve use this
cluster. It is a single file with no dependencies, for Python 2.7 or 3.6 and
later. --env writes it to a directory and prints the shell command that sets
PYTHONPATH. --wheel writes a wheel for pip and prints its path.`,
		Example: `  atoll python > curvefs.py
  eval "$(atoll python --env)" && python3 script.py
  pip install --no-index "$(atoll python --wheel --dir .)"`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case wheel:
				return a.pythonWheel(dir, cmd.Root().Version)
			case !env:
				fmt.Fprint(a.Out, python.Curvefs)
				return nil
			}
			return a.pythonEnv(dir)
		},
	}
	cmd.Flags().BoolVar(&env, "env", false, "write the module to a directory and print the PYTHONPATH setting")
	cmd.Flags().BoolVar(&wheel, "wheel", false, "write a wheel for pip to a directory and print its path")
	cmd.Flags().StringVar(&dir, "dir", "", "directory for --env and --wheel (default: atoll/python in the user's cache)")
	return cmd
}

// pythonEnv installs the module and prints a line for the shell.
func (a *App) pythonEnv(dir string) error {
	path, err := putPython(dir, "curvefs.py", []byte(python.Curvefs))
	if err != nil {
		return err
	}
	fmt.Fprintf(a.Out, "export PYTHONPATH=%s${PYTHONPATH:+:$PYTHONPATH}\n", shellQuote(filepath.Dir(path)))
	return nil
}

// pythonWheel writes a wheel and prints its path.
func (a *App) pythonWheel(dir, version string) error {
	name, text, err := python.Wheel(version)
	if err != nil {
		return err
	}
	path, err := putPython(dir, name, text)
	if err != nil {
		return err
	}
	fmt.Fprintln(a.Out, path)
	return nil
}

// putPython writes a file into a directory, which may be the default one, and
// returns its whole path. Whoever uses an older one there keeps it.
func putPython(dir, name string, text []byte) (string, error) {
	if dir == "" {
		cache, err := os.UserCacheDir()
		if err != nil {
			return "", client.Usagef("no directory for the module: %w; name one with --dir", err)
		}
		dir = filepath.Join(cache, "atoll", "python")
	}
	dir, err := filepath.Abs(dir)
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		return "", fmt.Errorf("create directory for the module: %w", err)
	}
	path := filepath.Join(dir, name)
	if err := host.WriteUserFile(path, text, 0o644); err != nil {
		return "", fmt.Errorf("write %s: %w", path, err)
	}
	return path, nil
}
