package controller

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func memberID(i int) string { return fmt.Sprintf("b2a05cf8f54fab3%d", i) }

// servers is a healthy cluster of servers with all roles and one disk each. Media are on the first three.
func servers(n int) *catalog.State {
	st := cluster(n)
	st.Leaders, st.Copies[3] = map[string]atoll.UUID{office: {1}}, true
	st.Processes, st.Certificates, st.Defects = map[atoll.UUID]catalog.Process{}, map[string]catalog.Certificate{}, map[catalog.DefectKey]catalog.Defect{}
	for i := 1; i <= n; i++ {
		host, id := fmt.Sprint("h", i), atoll.UUID{byte(i)}
		change(st, atoll.NodeID(i), func(n *catalog.Node) { n.Member, n.Path = memberID(i), "/mnt/a" })
		st.Processes[id] = catalog.Process{ID: id, Host: host, Member: memberID(i), API: host + ":7400", Wire: host + ":7401", Roles: []string{gatewayRole}}
		st.Certificates["server/"+memberID(i)] = catalog.Certificate{Server: memberID(i), Host: host}
	}
	set(st, 1, 1, 2, 3)
	return st
}

// edit is a change of a state.
type edit = func(*catalog.State)

func edited(st *catalog.State, edits ...edit) *catalog.State {
	for _, e := range edits {
		e(st)
	}
	return st
}

func inProcess(i int, change func(*catalog.Process)) edit {
	return func(st *catalog.State) {
		p := st.Processes[atoll.UUID{byte(i)}]
		change(&p)
		st.Processes[p.ID] = p
	}
}

func reports(i int, p catalog.Problem) edit {
	return inProcess(i, func(process *catalog.Process) { process.Problems = append(process.Problems, p) })
}

func diskDies(id atoll.NodeID) edit { return func(st *catalog.State) { down(st, id, 0) } }

func serverDies(i int) edit {
	return func(st *catalog.State) {
		delete(st.Processes, atoll.UUID{byte(i)})
		down(st, atoll.NodeID(i), 0)
	}
}

func controllerMissed(i int) edit {
	return reports(1, catalog.Problem{Code: "controller-down", Severity: degraded, Object: memberID(i), Text: "the controller is down", Fix: "start it"})
}

func diskMissed(i int) edit {
	return reports(i, catalog.Problem{Code: "disk-missing", Severity: degraded, Object: fmt.Sprintf("h%d:/mnt/a", i), Text: "disk /mnt/a is missing", Fix: "mount it"})
}

func linkCut(a, b int) edit {
	return func(st *catalog.State) {
		for from, to := range map[int]int{a: b, b: a} {
			inProcess(from, func(p *catalog.Process) {
				p.Unreachable = append(p.Unreachable, fmt.Sprintf("h%d:7400", to), fmt.Sprintf("h%d:7401", to))
			})(st)
		}
	}
}

func defective(code catalog.DefectCode, first, last int) edit {
	return func(st *catalog.State) {
		for i := first; i <= last; i++ {
			st.Defects[catalog.DefectKey{Medium: atoll.MediumID(i), Code: code}] = catalog.Defect{Name: fmt.Sprint("m", i)}
		}
	}
}

func reportsOf(change func(*catalog.NodeReport), ids ...atoll.NodeID) edit {
	return func(st *catalog.State) {
		for _, id := range ids {
			n := st.Nodes[id]
			change(&n.Report)
			st.Nodes[id] = n
		}
	}
}

func failsWrites(r *catalog.NodeReport) { r.ReadOnly = true }

func waitsForNode3(r *catalog.NodeReport) {
	r.Healing = &catalog.Healing{Stall: catalog.Stall{Segments: 1, Waits: true, Silent: 3}}
}

func fills(ids ...atoll.NodeID) edit {
	return reportsOf(func(r *catalog.NodeReport) { r.Full = true }, ids...)
}

var (
	failedMedium = catalog.Problem{Code: "medium-failed", Severity: critical, Object: "m", Private: true, Text: "m cannot be used", Fix: "check it"}
	noQuorum     = catalog.Problem{Code: "catalog-no-quorum", Severity: critical, Text: "no quorum", Fix: "start the controllers"}
)

// One cause is one problem, with its consequences beneath it and no word that an operator does not know.
func TestCauses(t *testing.T) {
	jargon := regexp.MustCompile(`[0-9a-f]{16}|copyset|has the problem|\[\d`)
	for _, c := range []struct {
		name  string
		edits []edit
		want  string
	}{
		{"healthy", nil, ""},
		{"a dead server", []edit{serverDies(3), controllerMissed(3), defective(catalog.DefectIncomplete, 1, 9), func(st *catalog.State) { clear(st.Leaders) }},
			"degraded server h3 is down [node-down controller-down no-leader too-few-nodes replicas-missing]"},
		{"a repair waits for a dead server", []edit{serverDies(3), reportsOf(waitsForNode3, 1)},
			"degraded server h3 is down [node-down repair-stalled too-few-nodes replicas-missing]"},
		{"a server that is back", []edit{controllerMissed(3)}, ""},
		{"a dead controller without disks", []edit{controllerMissed(4), func(st *catalog.State) {
			st.Certificates["server/"+memberID(4)] = catalog.Certificate{Server: memberID(4), Host: "h4"}
		}}, "degraded server h4 is down [controller-down]"},
		{"a server in maintenance", []edit{serverDies(3), func(st *catalog.State) { st.Maintenance = catalog.Maintenance{"h3": noon} }},
			"degraded server h3 is down for maintenance [node-down too-few-nodes replicas-missing host-maintenance]"},
		{"two dead servers", []edit{serverDies(2), serverDies(3), reports(1, failedMedium)},
			"critical server h2 is down [no-writes medium-failed node-down replicas-missing]; degraded server h3 is down [node-down]"},
		{"a dead disk", []edit{diskDies(3), diskMissed(3)}, "degraded disk /mnt/a is missing [node-down too-few-nodes replicas-missing]"},
		{"a refused disk", []edit{diskDies(3), reports(3, catalog.Problem{Code: "disk-diverged", Severity: critical, Object: "h3:/mnt/a", Text: "it is newer", Fix: "choose"})},
			"critical it is newer [node-down too-few-nodes replicas-missing]"},
		{"a dead disk that is not reported yet", []edit{diskDies(3)}, "degraded node 3 (disk /mnt/a on h3) is down [too-few-nodes replicas-missing]"},
		{"a dead disk, and a medium with a fault of its own", []edit{diskDies(3), diskMissed(3), reports(1, failedMedium)},
			"critical m cannot be used []; degraded disk /mnt/a is missing [node-down too-few-nodes replicas-missing]"},
		{"a disk that hangs", []edit{reportsOf(func(r *catalog.NodeReport) { r.Silent = true }, 2)},
			"degraded node 2 (disk /mnt/a on h2) does not answer [too-few-nodes replicas-missing]"},
		{"full disks", []edit{fills(1, 2)}, "critical nodes 1 (disk /mnt/a on h1) and 2 (disk /mnt/a on h2) are full [no-writes]"},
		{"a full class", []edit{fills(1), reports(1, catalog.Problem{Code: "class-full", Severity: critical, Text: "class ssd is full", Fix: "add a disk"})},
			"critical class ssd is full [node-full too-few-nodes]"},
		{"a cut link", []edit{linkCut(1, 3)}, "degraded the network fails between h1 and h3 [link-broken link-broken link-broken link-broken]"},
		{"a server that is cut off", []edit{linkCut(1, 3), linkCut(2, 3)}, "degraded the network fails between h3 and each of h1 and h2 [" + strings.Repeat("link-broken ", 5) + "link-broken]"},
		{"repair after a return", []edit{defective(catalog.DefectIncomplete, 1, 70)}, "degraded some data has fewer replicas than wanted []"},
		{"no quorum", []edit{serverDies(3), reports(1, failedMedium), reports(1, noQuorum)},
			"critical no quorum [medium-failed]; degraded server h3 is down [node-down too-few-nodes replicas-missing]"},
	} {
		st := edited(servers(3), c.edits...)
		h := Health(st)
		var got []string
		causes := Causes(st, h.Problems, nil)
		for _, cause := range causes {
			var codes []string
			for _, p := range append(cause.Consequences, cause.Problem) {
				if codes = append(codes, p.Code); jargon.MatchString(p.Text + p.Fix) {
					t.Errorf("%s: %q, %q", c.name, p.Text, p.Fix)
				}
			}
			if got = append(got, fmt.Sprint(cause.Severity, " ", cause.Text, " ", codes[:len(codes)-1])); cause.Fix == "" {
				t.Errorf("%s: %q has no fix", c.name, cause.Text)
			}
		}
		if strings.Join(got, "; ") != c.want || len(causes) > 0 && string(causes[0].Severity) != string(h.Grade) {
			t.Errorf("%s: the cluster is %s with\n%s, want\n%s", c.name, h.Grade, strings.Join(got, "; "), c.want)
		}
	}
}

// twoDisksEach gives each of three servers a second disk, nodes 4 to 6. The first disks have the class ssd.
func twoDisksEach(st *catalog.State) {
	for id := atoll.NodeID(1); id <= 3; id++ {
		n := st.Nodes[id]
		n.ID, n.Path, n.Label = id+3, "/mnt/b", "hdd"
		st.Nodes[n.ID] = n
		change(st, id, func(n *catalog.Node) { n.Label = "ssd" })
	}
	st.Classes = map[catalog.ClassNeed]bool{{Class: "ssd", Nodes: 3}: true}
}

// Without a host, writes put two replicas on one of the others, and on the wrong class. That is no problem of
// its own and needs no hardware, also while it is undone after the host's return.
func TestAbsentServerIsOneCause(t *testing.T) {
	improvised := func(st *catalog.State) {
		st.Copysets[2] = catalog.Copyset{ID: 2, Nodes: []atoll.NodeID{1, 2, 4}, Class: "ssd"}
	}
	inMaintenance := func(st *catalog.State) { st.Maintenance = catalog.Maintenance{"h3": noon} }
	needsFourSSDs := func(st *catalog.State) { st.Classes[catalog.ClassNeed{Class: "ssd", Nodes: 4}] = true }
	lacksSSD := func(st *catalog.State) { change(st, 2, func(n *catalog.Node) { n.Label = "hdd" }) }
	wideCode := func(st *catalog.State) {
		st.Codes = map[catalog.Code]bool{{Data: 3, Parity: 1}: true}
		set(st, 3, 1, 2, 3, 4)
	}
	for _, c := range []struct {
		name     string
		edits    []edit
		want     string
		hardware bool
	}{
		{"down", []edit{serverDies(3), diskDies(6)}, "server-down", false},
		{"in maintenance", []edit{serverDies(3), diskDies(6), inMaintenance}, "server-down", false},
		{"back", nil, "replicas-not-spread class-misplaced", false},
		{"down, and a class was short before", []edit{serverDies(3), diskDies(6), lacksSSD}, "server-down class-missing", true},
		{"back, and a class is short", []edit{needsFourSSDs}, "replicas-not-spread class-missing", true},
		{"down, and a code is too wide", []edit{serverDies(3), diskDies(6), wideCode}, "server-down shards-on-one-host", true},
	} {
		st := edited(edited(servers(3), twoDisksEach, coded, improvised), c.edits...)
		causes := Causes(st, Health(st).Problems, nil)
		var got []string
		for _, cause := range causes {
			got = append(got, cause.Code)
		}
		text := fmt.Sprint(causes)
		if hardware := strings.Contains(text, "join a server") || strings.Contains(text, "add a disk"); strings.Join(got, " ") != c.want || hardware != c.hardware {
			t.Errorf("%s: want %s, got %s", c.name, c.want, text)
		}
	}
}

// Hosts that were given up leave too few nodes for replicas, shards and classes. New hardware cures all three.
func TestLostHostsAreOneCause(t *testing.T) {
	classed := func(st *catalog.State) {
		for id := range st.Nodes {
			change(st, id, func(n *catalog.Node) { n.Label = "ssd" })
		}
		st.Classes = map[catalog.ClassNeed]bool{{Class: "ssd", Nodes: 3}: true}
	}
	refusesWrites := reports(1, catalog.Problem{Code: "below-min-replicas", Severity: critical, Object: "m"})
	for name, e := range map[string]edit{"coded": coded, "classed": classed, "min-replicas": refusesWrites} {
		st := edited(servers(3), e, serverDies(3), defective(catalog.DefectIncomplete, 1, 2))
		change(st, 3, func(n *catalog.Node) { n.State = catalog.NodeRemoved })
		causes := Causes(st, Health(st).Problems, nil)
		if len(causes) != 2 || strings.Contains(causes[0].Fix, "bring back") || causes[1].Code != "server-retired" { // That is a note.
			t.Errorf("%s: %v", name, causes)
		}
	}
}

// A medium that has lost data is in doubt only if a forced recovery can still open it.
func TestLostMediumIsOneCause(t *testing.T) {
	for forcible, want := range map[bool]int{false: 1, true: 2} {
		st := servers(6)
		st.Defects[catalog.DefectKey{Medium: 1, Code: catalog.DefectLost}] = catalog.Defect{Name: "m"}
		st.Defects[catalog.DefectKey{Medium: 1, Code: catalog.DefectInDoubt}] = catalog.Defect{Name: "m", Forcible: forcible}
		for id := atoll.NodeID(1); id <= 3; id++ {
			change(st, id, func(n *catalog.Node) { n.State = catalog.NodeRemoved })
		}
		causes := Causes(st, Health(st, failedMedium).Problems, nil)
		if text := fmt.Sprint(causes); len(causes) != want || causes[0].Code != "data-lost" || strings.Contains(text, "start the servers") {
			t.Errorf("forcible %v: %s", forcible, text)
		}
	}
}

// A medium in doubt does not wait for nodes that were removed.
func TestNoAdviceToStartRemovedNodes(t *testing.T) {
	st := servers(4)
	st.Defects[catalog.DefectKey{Medium: 1, Code: catalog.DefectInDoubt}] = catalog.Defect{Name: "m", Forcible: true}
	change(st, 2, func(n *catalog.Node) { n.State = catalog.NodeRemoved })
	for _, othersDown := range []bool{false, true} {
		if othersDown {
			down(st, 3, 0)
		}
		if fix := DefectsOf(st, 1)[0].Fix; strings.Contains(fix, "start the servers") != othersDown || !strings.Contains(fix, "atoll volume recover m") {
			t.Errorf("with others down %v: %s", othersDown, fix)
		}
	}
}

// The fix for a dead server has a command for each of its roles, and the count covers idle media.
func TestDeadServer(t *testing.T) {
	st := edited(servers(3), serverDies(3), controllerMissed(3), defective(catalog.DefectIncomplete, 1, 2))
	problems := Health(st).Problems
	c := Causes(st, problems, &MediaCount{Total: 72, Short: 70})[0]
	if !strings.HasSuffix(c.Fix, `"atoll node remove 3" and "atoll controller replace h3 NEW"`) || ServersDown(st, problems) != 1 {
		t.Errorf("%d servers are down; fix: %s", ServersDown(st, problems), c.Fix)
	}
	if got := c.Consequences[len(c.Consequences)-1].Text; got != "70 of 72 media have fewer replicas than wanted" {
		t.Error(got)
	}
}

// What is not lost and what stays available are two statements.
func TestDurabilityAndAvailability(t *testing.T) {
	const all = "all media can be read and written"
	three := []string{memberID(1), memberID(2), memberID(3)}
	for _, c := range []struct {
		edits         []edit
		voters        []string
		media         *MediaCount
		data, service string
	}{
		{nil, three, nil, "nothing is lost, nor would be if any 2 nodes failed", all + ", also if any one server fails"},
		{nil, three[:1], nil, "nothing is lost, nor would be if any 2 nodes failed", all + " while server h1 runs"},
		{[]edit{serverDies(3)}, three, nil, "nothing is lost, nor would be if any one more node failed", all + " while servers h1 and h2 run"},
		{[]edit{linkCut(1, 2), defective(catalog.DefectIncomplete, 1, 1)}, three, nil, "nothing is lost, but some data has fewer replicas than wanted", all},
		{[]edit{reportsOf(failsWrites, 3)}, nil, nil, "nothing is lost, nor would be if any one more node failed", all},
		{[]edit{serverDies(3), reportsOf(waitsForNode3, 1)}, nil, nil, "nothing is lost, nor would be if any one more node failed", all},
		{[]edit{reports(1, catalog.Problem{Code: string(catalog.MirrorNoSource), Severity: degraded})}, nil, nil,
			"nothing is lost, nor would be if any 2 nodes failed", "the media of a mirror are read-only"},
		{[]edit{coded, diskDies(3)}, nil, nil, "nothing is lost, but some data has no redundancy", all},
		{[]edit{diskDies(1), diskDies(2), diskDies(3)}, three, &MediaCount{Total: 5, Critical: 4},
			"nothing is lost if the missing nodes come back with their disks", "4 of 5 media cannot be used in full; writes fail"},
		{[]edit{fills(3)}, three, nil, "nothing is lost, nor would be if any 2 nodes failed", "writes of new data fail for lack of space"},
		{[]edit{defective(catalog.DefectDamaged, 1, 7)}, three, &MediaCount{Total: 9, Critical: 7},
			"7 media have damage that no replica could repair", "7 of 9 media cannot be used in full"},
		{[]edit{reports(1, noQuorum)}, nil, nil,
			"nothing is lost if the missing servers come back with their disks", "this server serves no reads or writes until it has a quorum"},
	} {
		st := edited(servers(3), c.edits...)
		problems := Health(st).Problems
		if data, service := Durability(st, problems), Availability(st, problems, c.voters, c.media, 0); data != c.data || service != c.service {
			t.Errorf("got %q and %q, want %q and %q", data, service, c.data, c.service)
		}
	}
}

func TestAvailabilityCountsTheMinimumOfMedia(t *testing.T) {
	const all = "all media can be read and written"
	voters := []string{memberID(1), memberID(2), memberID(3)}
	for _, c := range []struct {
		st          *catalog.State
		minReplicas int
		want        string
	}{
		{servers(3), 2, all + ", also if any one server fails"},
		{servers(3), 3, all + " while servers h1, h2 and h3 run"},
		{servers(4), 3, all + ", also if any one server fails"},
		{edited(servers(3), serverDies(3)), 3, "writes wait for min-replicas"},
	} {
		if got := Availability(c.st, Health(c.st).Problems, voters, nil, c.minReplicas); got != c.want {
			t.Errorf("%d nodes, minimum %d: got %q, want %q", len(c.st.Nodes), c.minReplicas, got, c.want)
		}
	}
}

// A medium is graded by the copysets that it is on, or by all that it may be on.
func TestMediaJudge(t *testing.T) {
	st := edited(servers(6), diskDies(4), diskDies(5), defective(catalog.DefectIncomplete, 7, 7), reports(1, failedMedium))
	set(st, 2, 4, 5, 6)
	on := func(id atoll.CopysetID, data int) []catalog.CopysetUse {
		return []catalog.CopysetUse{{ID: id, Data: data}}
	}
	for _, c := range []struct {
		medium MediumFacts
		want   Verdict
	}{
		{MediumFacts{}, Verdict{Grade: Healthy}},
		{MediumFacts{Copysets: on(1, 0)}, Verdict{Grade: Healthy}},
		{MediumFacts{Copysets: on(2, 0)}, Verdict{Grade: Degraded, Short: true}},
		{MediumFacts{Copysets: on(2, 2)}, Verdict{Grade: Critical, Short: true}},
		{MediumFacts{Copysets: on(1, 0), Partial: true}, Verdict{Grade: Degraded, Short: true, Guessed: true}},
		{MediumFacts{ID: 7}, Verdict{Grade: Degraded, Short: true}},
		{MediumFacts{Name: "m"}, Verdict{Grade: Critical}},
	} {
		c.medium.Replicas = 3
		if got := NewMediaJudge(st).Judge(c.medium); got != c.want {
			t.Errorf("%+v: got %+v, want %+v", c.medium, got, c.want)
		}
	}
	if got := NewMediaJudge(edited(servers(3), serverDies(3))).Judge(MediumFacts{Replicas: 3, Partial: true}); got != (Verdict{Grade: Degraded, Short: true}) {
		t.Errorf("with every copyset short: %+v", got)
	}
	if got := NewMediaJudge(edited(servers(3), reportsOf(failsWrites, 3))).Judge(MediumFacts{Replicas: 3, Copysets: on(1, 0)}); got.Grade != Degraded {
		t.Errorf("on a failed disk: %+v", got)
	}
	if got := NewMediaJudge(st).Judge(MediumFacts{Replicas: 2, Partial: true, Clone: true}); got.Grade != Degraded {
		t.Errorf("a clone with another number of replicas: %+v", got)
	}
	counted := catalog.Problem{Code: "medium-failed", Severity: critical, Object: "on h1"}
	if got := NewMediaJudge(edited(servers(3), reports(1, counted))).Judge(MediumFacts{Replicas: 3}); got.Grade != "" {
		t.Errorf("while a server only counts its failed media: %+v", got)
	}
}

// Events say "resolved" when a problem is over, and not when it has only left the list.
func TestResolvedOnlyWhenItIs(t *testing.T) {
	incomplete, damaged := catalog.DefectIncomplete, catalog.DefectDamaged
	stalled := failedMedium
	stalled.Code = "medium-stalled"
	for _, c := range []struct {
		name     string
		old, now []edit
		want     string
	}{
		{"a server is back", []edit{serverDies(3), controllerMissed(3)}, []edit{controllerMissed(3), defective(incomplete, 1, 3)}, "server h3 is down"},
		{"its node is removed instead", []edit{serverDies(3)}, []edit{serverDies(3), func(st *catalog.State) {
			n := st.Nodes[3]
			n.State = catalog.NodeRemoved
			st.Nodes[3] = n
		}}, ""},
		{"its media are repaired", []edit{defective(incomplete, 1, 3)}, nil, "some data has fewer replicas than wanted"},
		{"some of them are", []edit{defective(incomplete, 1, 9)}, []edit{defective(incomplete, 5, 9)}, ""},
		{"a medium becomes idle while a server is down", []edit{serverDies(3), defective(incomplete, 1, 1)}, []edit{serverDies(3)}, ""},
		{"a medium is counted instead of named", []edit{defective(damaged, 5, 9)}, []edit{defective(damaged, 1, 9)}, ""},
		{"a medium is verified", []edit{defective(damaged, 1, 2)}, []edit{defective(damaged, 2, 2)}, `"m1" has damage that no replica could repair`},
		{"a medium gets worse", []edit{reports(1, stalled)}, []edit{reports(1, failedMedium)}, ""},
		{"the witness dies", []edit{diskDies(3), diskMissed(3)}, []edit{serverDies(3)}, ""},
		{"one end of a cut link dies", []edit{linkCut(1, 3)}, []edit{serverDies(3)}, ""},
		{"a link is repaired", []edit{linkCut(1, 3)}, nil, "the network fails between h1 and h3"},
	} {
		var got []string
		for _, e := range Events(edited(servers(3), c.old...), edited(servers(3), c.now...)) {
			if text, is := strings.CutPrefix(e.Text, "resolved: "); is {
				got = append(got, text)
			}
		}
		if strings.Join(got, "; ") != c.want {
			t.Errorf("%s: resolved %q, want %q", c.name, got, c.want)
		}
	}
}

// A dead server is one warning besides the change of the grade.
func TestDeadServerInEvents(t *testing.T) {
	var got []string
	for _, e := range Events(servers(3), edited(servers(3), serverDies(3), controllerMissed(3), defective(catalog.DefectIncomplete, 1, 9))) {
		if text, _, _ := strings.Cut(e.Text, ";"); e.Level != "" {
			got = append(got, text)
		}
	}
	if want := []string{"server h3 is down", "the cluster is degraded: server h3 is down"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The end of a move says whether it was finished.
func TestEndOfMoveInEvents(t *testing.T) {
	moving := servers(4)
	moving.Copysets[1] = catalog.Copyset{ID: 1, Nodes: []atoll.NodeID{1, 2, 3}, Moves: []catalog.Move{{Old: 3, New: 4, Why: catalog.MoveLost, Since: noon.Add(-time.Hour)}}}
	for want, third := range map[string]atoll.NodeID{"finished replacing node 3 (lost)": 4, "stopped replacing node 3 (lost)": 3} {
		after := *moving
		after.Copysets = maps.Clone(moving.Copysets)
		set(&after, 1, 1, 2, third)
		if got := moveEvents(moving, &after); len(got) != 1 || got[0].Text != want {
			t.Errorf("got %v, want %q", got, want)
		}
	}
}

func TestNoRepairIsPromisedForLostData(t *testing.T) {
	st := servers(6)
	for id := atoll.NodeID(1); id <= 3; id++ {
		change(st, id, func(n *catalog.Node) { n.State = catalog.NodeRemoved })
		problems := Health(st).Problems
		for _, text := range []string{fmt.Sprint(problems), fmt.Sprint(Causes(st, problems, nil))} {
			if strings.Contains(text, "repair is automatic") != (id < 3) {
				t.Errorf("without %v nodes: %s", id, text)
			}
		}
	}
}

// A controller that rejoins looks like a server that is down, first with a vote and then without.
func TestRejoiningServerKeepsItsNodes(t *testing.T) {
	for _, edits := range [][]edit{{serverDies(3), controllerMissed(3)}, {serverDies(3)}} {
		st := edited(servers(3), edits...)
		before, _, advises := strings.Cut(Causes(st, Health(st).Problems, nil)[0].Fix, `"atoll node remove 3"`)
		if !advises || !strings.Contains(before, "rejoin") || !strings.Contains(before, "only if its disks are lost") {
			t.Errorf("the advice begins with %q", before)
		}
	}
}

// A medium in the trash that is in doubt holds up repairs, and no command finds it by its name.
func TestAdviceForTrashedMediumInDoubt(t *testing.T) {
	st := servers(4)
	down(st, 2, 0)
	const commands = `"atoll trash restore 0000000000000001" and then "atoll volume recover m"`
	for _, forcible := range []bool{false, true} {
		st.Defects[catalog.DefectKey{Medium: 1, Code: catalog.DefectInDoubt}] = catalog.Defect{Name: "m", Removed: true, Forcible: forcible}
		if fix := DefectsOf(st, 1)[0].Fix; strings.Contains(fix, commands) != forcible {
			t.Errorf("forcible %v: %s", forcible, fix)
		}
	}
}
