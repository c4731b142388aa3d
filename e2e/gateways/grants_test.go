package gateways_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// checkGrants gives the other user write access, lowers it to read access, and withdraws it.
func checkGrants(step func(string, func(*gateway, *testing.T))) {
	if os.Getenv(entryProgram)+os.Getenv(primaryProgram) != "" { // Another program may not know grants.
		return
	}
	step("grant", func(g *gateway, t *testing.T) { g.grant(t, "write") })
	step("write grant", (*gateway).withWriteGrant)
	step("lower grant", func(g *gateway, t *testing.T) { g.grant(t, "read") })
	step("read grant", (*gateway).withReadGrant)
	step("withdraw grant", (*gateway).withdrawGrant)
}

func (g *gateway) grant(t *testing.T, access string) {
	owner, err := g.c.entry.client(g.c.owner)
	if err != nil {
		t.Fatal(err)
	}
	defer owner.Close()
	must(t, owner.Names.SetGrant, &atollv1.SetGrantRequest{Path: g.medium, User: g.c.other.name, Access: access})
}

// dialGrantee connects the other user, and reads.
func (g *gateway) dialGrantee(ctx context.Context, s *server) (value string, err error) {
	dial := g.dial
	special, is := g.driver.(contentsDriver)
	if is {
		dial = special.dialContents
	}
	c, err := dial(ctx, g.target(s, g.c.other))
	if err != nil {
		return "", err
	}
	g.grantees = append(g.grantees, c)
	return c.get(ctx)
}

func (g *gateway) disconnectGrantees() {
	for _, c := range g.grantees {
		c.close()
	}
	g.grantees = nil
}

// awaitRefusal waits until a call fails for each connected grantee, and disconnects them.
func (g *gateway) awaitRefusal(t *testing.T, call func(context.Context, client) error) {
	for _, c := range g.grantees {
		eventually(t, "end the grantee's access", func(ctx context.Context) error {
			if call(ctx, c) == nil {
				return errors.New("the call succeeds")
			}
			return nil
		})
	}
	g.disconnectGrantees()
}

func (g *gateway) withWriteGrant(t *testing.T) {
	g.needClient(t)
	for i, s := range []*server{g.c.entry, g.c.a} {
		g.writes++
		err := bounded(t, "write", func(ctx context.Context) error {
			if _, err := g.dialGrantee(ctx, s); err != nil {
				return err
			}
			return g.grantees[i].put(ctx, valueOf(g.writes))
		})
		if err != nil {
			t.Fatalf("write at server %s: %v", s.name, err)
		}
	}
	g.tryBeyondGrant(t, g.c.entry, true)
}

func (g *gateway) withReadGrant(t *testing.T) {
	g.needClient(t)
	g.awaitRefusal(t, func(ctx context.Context, c client) error { return c.put(ctx, valueOf(g.writes)) })
	g.tryBeyondGrant(t, g.c.a, false)
	for i, s := range []*server{g.c.entry, g.c.a} {
		err := bounded(t, "read", func(ctx context.Context) error {
			if _, err := g.dialGrantee(ctx, s); err != nil {
				return err
			}
			if g.grantees[i].put(ctx, "forbidden") == nil {
				return errors.New("a write was acknowledged")
			}
			got, err := g.grantees[i].get(ctx)
			if err == nil && got != valueOf(g.writes) {
				err = fmt.Errorf("read %q, want %q", got, valueOf(g.writes))
			}
			return err
		})
		if err != nil {
			t.Fatalf("at server %s: %v", s.name, err)
		}
	}
}

func (g *gateway) withdrawGrant(t *testing.T) {
	g.grant(t, "none")
	g.needClient(t)
	g.awaitRefusal(t, func(ctx context.Context, c client) error {
		_, err := c.get(ctx)
		return err
	})
	err := bounded(t, "connect", func(ctx context.Context) error {
		_, err := g.dialGrantee(ctx, g.c.entry)
		return err
	})
	if err == nil {
		t.Error("the former grantee connects and reads")
	}
	g.disconnectGrantees()
	g.works(t)
}

// tryBeyondGrant tries what the grant does not allow, and looks for the medium in the gateway's list.
func (g *gateway) tryBeyondGrant(t *testing.T, s *server, write bool) {
	at := g.target(s, g.c.other)
	beyond, refused := g.beyondGrant(t, at, write), 0
	isList := matches(`^(list|ListVolumes|MMList.*|GET (/fs/)?\[\])$`)
	for _, op := range g.operations(t, at) {
		if !isList(op.name) && (op.public || !beyond(op.name)) {
			continue
		}
		var reply string
		err := bounded(t, op.name, func(ctx context.Context) (err error) {
			reply, err = op.try(ctx)
			return err
		})
		switch {
		case op.public && !strings.Contains(reply, g.medium):
			t.Errorf("%s lacks the medium: reply %.200q, error %v", op.name, reply, err)
		case op.public:
		case !errors.Is(err, atoll.ErrDenied):
			t.Errorf("%s was not refused: reply %.200q, error %v", op.name, reply, err)
		default:
			refused++
		}
	}
	if refused == 0 {
		t.Error("no operation was refused")
	}
	t.Logf("%d operations were refused", refused)
}

func matches(pattern string) func(string) bool { return regexp.MustCompile(pattern).MatchString }

func allBut(names string) func(string) bool {
	return func(name string) bool { return !slices.Contains(strings.Fields(names), name) }
}

func (apiDriver) beyondGrant(_ *testing.T, _ target, write bool) func(string) bool {
	const reads = "GetVolume GetEntry ListDirectory ListGrants ListVersions ListChildren Diff GetMediumHealth ListKeys GetKey"
	if write {
		return allBut(reads + " AttachVolume FenceVolume")
	}
	return allBut(reads)
}

func (curveDriver) beyondGrant(*testing.T, target, bool) func(string) bool {
	return allBut("stat open listdir")
}

func (mountDriver) beyondGrant(*testing.T, target, bool) func(string) bool { return allBut("") }

// beyondGrant selects the exports with another volume's key.
func (nbdDriver) beyondGrant(*testing.T, target, bool) func(string) bool { return matches(`@@\w{32}$`) }

func (filesDriver) beyondGrant(_ *testing.T, _ target, write bool) func(string) bool {
	if write {
		return matches(`^PATCH .*\?(quota|trash)`)
	}
	return matches(`^(PUT|PATCH|DELETE|MKCOL|MOVE|PROPPATCH|LOCK|UNLOCK) |^COPY .*Destination.*hidden`)
}

func (s3Driver) beyondGrant(_ *testing.T, _ target, write bool) func(string) bool {
	const onBucket = `^(PUT|DELETE) hidden[^/]*$|^GET hidden[^/]*\?(cors|policy|lifecycle|tagging)`
	if write {
		return matches(onBucket)
	}
	return matches(onBucket + `|^(PUT|POST|DELETE) hidden`)
}

func (mimeiDriver) beyondGrant(*testing.T, target, bool) func(string) bool {
	return matches(`^(MM(Backup|Restore|Release|DelVers|Delete|SetRight|Clone|Export|Publish|Provide)|MiMeiPublish)\[`)
}

func (redisDriver) beyondGrant(t *testing.T, at target, write bool) func(string) bool {
	names := "migrate|replicaof|slaveof"
	for _, command := range redisCommands(t, at) {
		hasSubcommands := command.args[0] == "function" || command.args[0] == "xgroup" // A made-up one is refused first.
		if command.writes && !write && !hasSubcommands {
			names += "|" + command.args[0]
		}
	}
	return matches(`\] \[(` + names + `)[] ]`)
}
