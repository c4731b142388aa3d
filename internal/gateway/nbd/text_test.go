package nbd

import (
	"context"
	"os/exec"
	"strings"
	"testing"
	"unicode/utf8"
)

// describedExports gives every export the same description.
type describedExports struct {
	*shelf
	text string
}

func (d describedExports) List(context.Context) ([]ExportInfo, error) {
	return []ExportInfo{{Name: "disk", Description: d.text}}, nil
}

func TestDescriptionsFitTheProtocol(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"plain":   {"für mail", "für mail"},
		"long":    {strings.Repeat("x", 100_000), strings.Repeat("x", maxString)},
		"split":   {strings.Repeat("€", 2000), strings.Repeat("€", maxString/3)},
		"control": {"a\x00b\x1b[2J\nc", "a b [2J c"},
		"invalid": {"a\xffb", "a\ufffdb"},
	} {
		t.Run(name, func(t *testing.T) {
			sh, disk := newShelf("disk", 1<<20)
			sh.add("disk", disk, Info{Description: c.text})
			_, uri := serveUnix(t, sh, "disk", Options{Exports: describedExports{sh, c.text}})
			list, err := List(t.Context(), uri, DialOptions{})
			if err != nil || len(list) != 1 || list[0].Description != c.want {
				t.Errorf("list: %.100q, %v", list, err)
			}
			if _, err := exec.LookPath("qemu-nbd"); err != nil {
				return
			}
			addr, err := ParseURI(uri)
			if err != nil {
				t.Fatal(err)
			}
			out, err := exec.CommandContext(t.Context(), "qemu-nbd", "-L", "-k", addr.Addr).CombinedOutput()
			if err != nil || !utf8.Valid(out) || !strings.Contains(string(out), c.want) {
				t.Errorf("qemu-nbd -L: %v: %.200s", err, out)
			}
		})
	}
}
