package cli

import (
	"context"
	"fmt"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

func (a *App) printKeyChanges(ctx context.Context, c *api.Client, req *atollv1.DiffRequest) error {
	list := a.JSONList()
	for m, err := range api.Messages(c.Versions.Diff(ctx, req)) {
		if err != nil {
			return err
		}
		for _, k := range m.Keys {
			switch a.Output {
			case "json", "jsonl":
				err = list.Add(k)
			default:
				_, err = fmt.Fprintln(a.Out, keyChangeLine(k))
			}
			if err != nil {
				return err
			}
		}
	}
	return list.End()
}

// keyChangeLine has the key in quotes unless it is plain text.
func keyChangeLine(k *atollv1.KeyChange) string {
	mark, kind, key := "M", k.Is, string(k.Key)
	if k.Was == "none" {
		mark = "+"
	} else if k.Is == "none" {
		mark, kind = "-", k.Was
	}
	if q := strconv.Quote(key); key == "" || q[1:len(q)-1] != key {
		key = q
	}
	return fmt.Sprintf("%s %-6s %s", mark, kind, key)
}
