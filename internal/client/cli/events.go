package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// eventsCommand is "atoll events".
func (a *App) eventsCommand() *cobra.Command {
	r := &atollv1.ListEventsRequest{}
	var since string
	cmd := &cobra.Command{
		Use:     "events",
		Short:   "Show the cluster's event and audit log",
		GroupID: "look",
		Long: `Show the cluster's events, oldest first: servers and nodes going up and down,
repairs, failovers, certificate changes, refused callers, and every command that
changed something. Dry runs are not recorded. The cluster keeps 5,000 changes
by administrators, and as many by other users. Refusals displace neither.

The kinds are node, server, move, medium, remote, health, controller, security,
call and flush.`,
		Args: cobra.NoArgs,
		Example: `  atoll events --since 1h
  atoll events -f --level warn
  atoll events --kind call --object disk1 -o jsonl`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if since != "" {
				t, err := parseSince(since, time.Now())
				if err != nil {
					return err
				}
				r.Since = timestamppb.New(t)
				if !cmd.Flags().Changed("limit") {
					r.Limit = 0
				}
			}
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.events(ctx, c, r) })
		},
	}
	f := cmd.Flags()
	f.BoolVarP(&r.Follow, "follow", "f", false, "keep printing new events as they occur")
	f.StringVar(&since, "since", "", "start this long ago (30m, 2h, 7d) or at a time (2026-01-31, 2026-01-31T12:00:00Z)")
	f.StringSliceVar(&r.Kinds, "kind", nil, "only events of this kind; repeatable")
	f.StringVar(&r.Object, "object", "", "only events about this object, such as a medium's name or \"node 3\"")
	f.StringVar(&r.MinLevel, "level", "", "minimum level: info, warn or error")
	f.Int32VarP(&r.Limit, "limit", "n", 50, "show at most this many of the newest events; 0 for all")
	return cmd
}

func (a *App) events(ctx context.Context, c *api.Client, r *atollv1.ListEventsRequest) error {
	var all []*atollv1.Event
	for e, err := range api.Messages(c.Members.ListEvents(ctx, r)) {
		switch {
		case err != nil && r.Follow && ctx.Err() != nil:
			return nil // the user ended it
		case err != nil:
			return err
		case e.Id == "": // the stream has begun
			continue
		case a.Output == "json" && !r.Follow:
			all = append(all, e)
			continue
		case a.Output != "table":
			err = a.JSON(e)
		default:
			err = a.printEvent(e)
		}
		if err != nil {
			return err
		}
	}
	if a.Output == "json" && !r.Follow {
		return a.jsonList(all)
	}
	return nil
}

// printEvent continues a long event below its text, if the terminal is too narrow.
func (a *App) printEvent(e *atollv1.Event) error {
	const indent = len(time.DateTime + "  error  ")
	line := eventLine(e)
	if client.TerminalWidth(a.Out) > 0 {
		a.Line(line[:indent], line[indent:])
		return nil
	}
	_, err := fmt.Fprintln(a.Out, line)
	return err
}

// eventLine is an event for people: "12:03:44  warn  node 3 is down".
func eventLine(e *atollv1.Event) string {
	parts := []string{moment(e.Time.AsTime()), fmt.Sprintf("%-5s", e.Level)}
	text := e.Text
	switch {
	case e.Object == "", e.Kind == "security" && strings.Contains(text, strconv.Quote(e.Object)):
	case e.Kind == "call" || e.Kind == "security" || e.Kind == "controller":
		text += ": " + e.Object
	case e.MediumKind != "":
		text = kindOf(e.MediumKind).name + " " + e.Object + " " + text
	default:
		text = e.Object + " " + text
	}
	if e.Actor != "" {
		text += ", by " + e.Actor
	}
	if e.Address == api.LocalAddress {
		text += " on " + e.Server
	} else if e.Address != "" && e.Address != e.Actor {
		text += " from " + e.Address
	}
	return strings.Join(append(parts, client.Printable(text)), "  ")
}

// jsonList prints events as one document.
func (a *App) jsonList(all []*atollv1.Event) error {
	list := make([]json.RawMessage, len(all))
	for i, e := range all {
		b, err := client.PlainJSON(e)
		if err != nil {
			return err
		}
		list[i] = b
	}
	return a.Plain(map[string][]json.RawMessage{"events": list})
}
