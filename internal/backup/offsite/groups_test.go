package offsite

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// storeOf lists a store with successive groups of the rule "r". Each is written HOUR:MEDIA, with a letter
// for each medium that has arrived, a capital if it is damaged, and "-" for each that has not. A
// trailing "!" marks copies by command. A suffix "/RULE" names another rule or none, and a final "~"
// marks copies without a group.
func storeOf(groups string) Listing {
	var copies []Copy
	for i, text := range strings.Fields(groups) {
		var hour int
		var media string
		_, _ = fmt.Sscanf(text, "%d:%s", &hour, &media)
		media, separate := strings.CutSuffix(media, "~")
		media, rule, other := strings.Cut(media, "/")
		if !other {
			rule = "r"
		}
		media, manual := strings.CutSuffix(media, "!")
		for _, letter := range strings.ReplaceAll(media, "-", "") {
			name := strings.ToLower(string(letter))
			c := stored(name, name, uint64(i+1), float64(hour), "")
			c.Damaged, c.Meta.Member = name != string(letter), catalog.CopyGroup{Series: rule, ID: fmt.Sprint(i), Time: c.Time}
			if !manual {
				c.Meta.Scheduled, c.Meta.Rule, c.Meta.Member.Size = true, rule, len(media)
			}
			if separate {
				c.Meta.Member = catalog.CopyGroup{Series: rule}
			} else if rule == "" {
				c.Meta.Member, c.Meta.Group = catalog.CopyGroup{}, fmt.Sprint(i)
			}
			copies = append(copies, c)
		}
	}
	return newListing("vault", copies, nil)
}

func TestRestoreTakesOneGroup(t *testing.T) {
	for _, c := range []struct {
		name, groups, all string
		missing           int
		named             string // named is what a restore of a and b takes, or "" if it refuses.
	}{
		{"complete", "1:ab 2:ab", "a@2 b@2", 0, "a@2 b@2"},
		{"interrupted", "1:abc 2:a-c", "a@1 b@1 c@1", 0, "a@1 b@1"},
		{"another medium is behind", "1:abc 2:ab-", "a@1 b@1 c@1", 0, "a@2 b@2"},
		{"damaged", "1:abc 2:abC", "a@1 b@1 c@1", 1, "a@2 b@2"},
		{"a medium keeps failing", "1:abc 2:a-c 3:a-c", "a@3 c@3", 1, "a@1 b@1"},
		{"that, and interrupted", "1:abc 2:a-c 3:a--", "a@2 c@2", 1, "a@1 b@1"},
		{"a medium never arrived", "1:ab 2:ab-", "a@2 b@2", 1, "a@2 b@2"},
		{"that, and copies by command", "1:ab- 2:ab!", "a@2 b@2", 1, "a@2 b@2"},
		{"a new medium is ahead", "1:ab 2:a-c", "a@1 b@1", 1, "a@1 b@1"},
		{"media left the rule", "1:abc 2:a-c 3:c", "a@1 b@1 c@3", 0, "a@1 b@1"},
		{"never together", "1:a- 2:-b", "b@2", 1, ""},
		{"the clock was ahead", "900:ab 2:ab", "a@2 b@2", 0, "a@2 b@2"},
		{"one medium by command", "1:ab 2:a! 3:a!", "a@1 b@1", 0, "a@1 b@1"},
		{"separate snapshots", "1:ab 2:ab~", "a@1 b@1", 0, "a@1 b@1"},
		{"separate snapshots twice", "1:ab 2:ab~ 3:ab~", "", 2, ""},
		{"only separate snapshots", "1:ab~", "a@1 b@1", 1, ""},
		{"a new rule was interrupted", "1:ab 2:a-/new", "a@1 b@1", 0, "a@1 b@1"},
		{"a new rule keeps failing", "1:ab 2:a-/new 3:a-/new", "a@3 b@1", 1, "a@1 b@1"},
		{"the rule was split", "1:ab 2:a/x 3:b/y", "a@2 b@3", 0, "a@2 b@3"},
		{"one medium after the rule", "1:ab 2:a!/~", "b@1", 1, ""},
		{"all after the rule", "1:ab 2:ab!/", "a@2 b@2", 0, "a@2 b@2"},
		{"by command after leaving", "1:ab 2:b 3:a!/~", "a@3 b@2", 0, "a@3 b@2"},
		{"alone on a schedule", "1:ab 2:a/~", "a@2 b@1", 0, "a@2 b@1"},
		{"release 0.2.0", "1:ab/~ 2:a/~", "a@2 b@1", 0, "a@2 b@1"},
		{"upgraded", "1:ab/~ 2:ab", "a@2 b@2", 0, "a@2 b@2"},
		{"all by command", "1:ab 2:ab!", "a@2 b@2", 0, "a@2 b@2"},
	} {
		ch := Chooser{Listing: storeOf(c.groups)}
		if p, err := ch.All(); err != nil || labels(p.Copies) != c.all || len(p.Missing) != c.missing {
			t.Errorf("%s: all gives %q, missing %v, %v", c.name, labels(p.Copies), p.Missing, err)
		}
		p, err := planNamed(t, ch, "a", "b")
		if c.named == "" && !errors.Is(err, atoll.ErrInvalid) || c.named != "" && (err != nil || labels(p.Copies) != c.named) {
			t.Errorf("%s: a and b give %q, %v", c.name, labels(p.Copies), err)
		}
	}
	ch := Chooser{Listing: storeOf("1:ab 2:a- 3:ab"), At: monday.Add(2 * time.Hour)}
	if p, err := ch.All(); err != nil || labels(p.Copies) != "a@1 b@1" || !strings.Contains(fmt.Sprint(p.Notes), "passed over: a@2") {
		t.Errorf("at a time: %q, %q, %v", labels(p.Copies), p.Notes, err)
	}
	if p, err := planNamed(t, ch, "a@2", "b"); err != nil || labels(p.Copies) != "a@2 b@1" {
		t.Errorf("a named version: %q, %v", labels(p.Copies), err)
	}
	released := Chooser{Listing: newListing("vault", []Copy{stored("a", "a", 1, 0, "s"), stored("b", "b", 1, 0, "s")}, nil)}
	if p, err := planNamed(t, released, "a", "b"); err != nil || !strings.Contains(fmt.Sprint(p.Notes), "not of one instant") {
		t.Errorf("copies without groups: %q, %v", p.Notes, err)
	}
}

func TestGroupWithHoles(t *testing.T) {
	if p, err := planNamed(t, Chooser{Listing: storeOf("1:ab 2:aB"), AllowHoles: true}, "a", "b"); err != nil || labels(p.Copies) != "a@2 b@2" {
		t.Errorf("%q, %v", labels(p.Copies), err)
	}
}

func planNamed(t *testing.T, ch Chooser, specs ...string) (p Plan, err error) {
	t.Helper()
	for _, spec := range specs {
		c, _, err := ch.One(spec)
		if err != nil {
			t.Fatal(err)
		}
		p.Copies = append(p.Copies, c)
	}
	err = ch.Together(&p, specs)
	return p, err
}

func TestRetentionKeepsGroups(t *testing.T) {
	for _, c := range []struct {
		name, groups string
		policy
		want string
	}{
		{"complete", "1:ab 2:ab", policy{rule: "r", keep: "hourly=1"}, "a@1 b@1"},
		{"interrupted", "1:ab 2:a-", policy{rule: "r", keep: "hourly=1"}, ""},
		{"damaged", "1:ab 2:aB", policy{rule: "r", keep: "hourly=1"}, ""},
		{"a medium keeps failing", "1:ab 2:a- 3:a- 4:a-", policy{rule: "r", keep: "hourly=1"}, "a@2"},
		{"no group is complete", "1:ab- 2:a-- 3:a--", policy{rule: "r", keep: "hourly=1"}, ""},
		{"a medium has left", "1:ac- 2:a-- 3:a--", policy{rule: "r", keep: "hourly=1"}, "a@1"},
		{"a day ended badly", "21:ab 22:ab 23:a- 25:ab", policy{rule: "r", keep: "hourly=1,daily=2"}, "a@1 b@1"},
		{"that, and damaged", "21:aB 22:aB 23:a- 25:ab", policy{rule: "r", keep: "hourly=1,daily=2"}, "a@1 b@1"},
		{"an extra run", "0:ab 24:ab 33:abc", policy{rule: "r", keep: "daily=30"}, ""},
		{"extra runs replace each other", "0:ab 9:ab 10:ab", policy{rule: "r", keep: "daily=1"}, "a@2 b@2"},
		{"and expire with their period", "0:ab 9:ab 24:ab 33:ab 48:ab", policy{rule: "r", keep: "daily=2"}, "a@1 a@2 b@1 b@2"},
		{"a retry stays whole", "0:a- 1:ab 9:ab 10:ab", policy{rule: "r", keep: "daily=1"}, "a@3 b@3"},
		{"the oldest stays while periods are free", "0:ab 24:ab 48:ab", policy{rule: "r", keep: "daily=1,monthly=2"}, "a@2 b@2"},
		{"copies of another rule", "1:ab 2:ab", policy{rule: "new", keep: "hourly=1"}, ""},
	} {
		whole, policies := storeOf(c.groups), map[string]policy{"cluster/a": c.policy, "cluster/b": c.policy}
		old, err := whole.expiredUnder(policies)
		summary := newGroupSummary()
		for _, h := range whole.media {
			summary.add(Listing{media: []history{h}}, policies)
		}
		if inParts, _ := whole.expiredAmong(summary, policies); labels(inParts) != labels(old) {
			t.Errorf("%s: %q expire in parts, and %q at once", c.groups, labels(inParts), labels(old))
		}
		if err != nil || labels(old) != c.want {
			t.Errorf("%s: expired %q, want %q; %v", c.name, labels(old), c.want, err)
		}
	}
}

func TestDueRules(t *testing.T) {
	now := monday.Add(12 * time.Hour)
	for _, c := range []struct {
		name                  string
		ago                   time.Duration
		paused, partial, want bool
		job                   catalog.RemoteJob
	}{
		{name: "the same day", ago: 11 * time.Hour},
		{name: "the next day", ago: 13 * time.Hour, want: true},
		{name: "paused", ago: 13 * time.Hour, paused: true},
		{name: "the clock was ahead", ago: -time.Hour, want: true},
		{name: "has just missed a medium", ago: time.Minute, partial: true},
		{name: "has missed a medium", ago: time.Hour, partial: true, want: true},
		{name: "still copying", ago: 13 * time.Hour, job: catalog.RemoteJob{Rule: "r", Scheduled: true}},
		{name: "a copy is stuck", ago: 13 * time.Hour, job: catalog.RemoteJob{Rule: "r", Scheduled: true, Failures: stuckAfter}, want: true},
	} {
		rule := catalog.RemoteRule{Name: "r", Keep: "daily=1", Paused: c.paused, State: catalog.RuleState{Last: now.Add(-c.ago), Partial: c.partial}}
		st := &catalog.State{RemoteRules: map[string]catalog.RemoteRule{"r": rule}}
		st.RemoteJobs.Set("j", &c.job)
		if got := len(dueRules(st, now)) > 0; got != c.want {
			t.Errorf("%s: due is %v", c.name, got)
		}
	}
}

func TestRuleRetries(t *testing.T) {
	now := monday.Add(3 * time.Hour)
	for _, c := range []struct {
		name    string
		retries uint
		record  catalog.RemoteCopy
		want    bool
	}{
		{"failed twice", 1, catalog.RemoteCopy{Error: "x"}, true},
		{"failed three times", 2, catalog.RemoteCopy{Error: "x"}, false},
		{"the store is full", 0, catalog.RemoteCopy{Error: "x", Lasting: true}, false},
		{"a new medium", maxRetries, catalog.RemoteCopy{Since: now}, true},
	} {
		c.record.Rule = "r"
		st := &catalog.State{
			RemoteRules: map[string]catalog.RemoteRule{"r": {Name: "r", Keep: "daily=1", State: catalog.RuleState{Last: monday, Retries: c.retries}}},
		}
		st.RemoteCopies.Set(catalog.RemoteCopyKey{}, c.record)
		if got := len(dueRules(st, now)) > 0; got != c.want {
			t.Errorf("%s: due is %v", c.name, got)
		}
	}
}
