package controller

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Durability says in words what is lost, or that nothing is. Data that cannot be read now is not lost
// while its nodes can come back. It is a pure function.
func Durability(st *catalog.State, problems []catalog.Problem) string {
	has := func(codes ...string) bool { return slices.ContainsFunc(problems, hasCode(codes...)) }
	damaged := countDefects(st, catalog.DefectDamaged)
	spare, removed := atoll.MaxShards, false
	for _, set := range st.Copysets {
		removed = removed || lostByRemoval(st, set)
		if st.Copies[len(set.Nodes)] || st.DataShards(len(set.Nodes)) > 0 {
			spare = min(spare, soundMembers(st, set)-needs(st, set))
		}
	}
	switch {
	case damaged > 0:
		return fmt.Sprintf("%d %s damage that no replica could repair", damaged, atoll.Plural(damaged, "medium has", "media have"))
	case removed:
		return "data that was only on removed nodes is lost"
	case has("restoring"):
		return "unknown until the restored metadata is reconciled with the nodes"
	case has("data-reverted"):
		return "writes since the disks were copied are lost, unless the current disks come back"
	case has("disk-diverged"):
		return "a disk that is not in use may have writes that the cluster lacks"
	case has("data-unreadable", "shards-unreadable", string(catalog.DefectInDoubt)):
		return "nothing is lost if the missing nodes come back with their disks"
	case has("catalog-no-quorum"):
		return "nothing is lost if the missing servers come back with their disks"
	case copyFails(st), has(nodeDamaged.code, string(catalog.DefectInconsistent), "catalog-corrupt", "medium-failed"):
		return `no loss is known, but some data is in question: "atoll verify" checks it`
	case has("replicas-missing", "node-reverted", "node-incomplete", string(catalog.DefectIncomplete)):
		return "nothing is lost, but " + textShort
	case spare == atoll.MaxShards: // There are no media.
		return "nothing is lost"
	case spare <= 0:
		return "nothing is lost, but some data has no redundancy"
	}
	more := ""
	if has(nodeDown.code, nodeSilent.code, nodeReadOnly.code) {
		more = " more"
	}
	return fmt.Sprintf("nothing is lost, nor would be if any %s%s %s failed", atoll.Plural(spare, "one", fmt.Sprint(spare)), more, atoll.Plural(spare, "node", "nodes"))
}

// soundMembers counts the members of a set that can be read, lack nothing, and whose disks have not failed.
func soundMembers(st *catalog.State, set catalog.Copyset) (n int) {
	for _, id := range set.Nodes {
		if node := st.Nodes[id]; readable(node) && !node.Report.ReadOnly && !isIncomplete(node) {
			n++
		}
	}
	return n
}

// copyFails reports whether repair cannot copy some data. A repair that only waits says nothing about the data.
func copyFails(st *catalog.State) bool {
	for _, n := range st.Nodes {
		if h := n.Report.Healing; h != nil && h.Stall.Segments > 0 && !h.Stall.Waits {
			return true
		}
		if d := damageOf(n); d != nil && d.Err != "" {
			return true
		}
	}
	return false
}

// Availability says in words what clients can do now, and which servers that depends on. voters are as in
// JudgeAbsence, but nil if they are not known. media is as in Causes. minReplicas is the highest minimum
// of replicas that any medium has. It is a pure function.
func Availability(st *catalog.State, problems []catalog.Problem, voters []string, media *MediaCount, minReplicas int) string {
	minReplicas = max(minReplicas, clusterMinimum(st))
	has := func(codes ...string) bool { return slices.ContainsFunc(problems, hasCode(codes...)) }
	switch {
	case has("catalog-no-quorum"):
		return "this server serves no reads or writes until it has a quorum"
	case has("restoring"):
		return "no medium opens until all nodes are up"
	case !anyProcess(st, isGateway):
		return "no medium is served, because no gateway runs"
	}
	var limits []string
	switch {
	case media != nil && media.Critical > 0:
		text := fmt.Sprintf("%d of %d %s cannot be used in full", media.Critical, media.Total, atoll.Plural(media.Total, "medium", "media"))
		if media.Guessed > 0 || slices.ContainsFunc(problems, countsMediaDown) {
			text = "at least " + text
		}
		limits = append(limits, text)
	case has("data-unreadable", "shards-unreadable", "data-reverted"):
		limits = append(limits, "some data may be unreadable")
	}
	switch {
	case has("no-writes"):
		limits = append(limits, "writes fail")
	case has(nodeFull.code) && has("too-few-nodes"):
		limits = append(limits, "writes of new data fail for lack of space")
	case has(nodeFull.code) && st.CountReplicas(takes) < minReplicas && st.WritableReplicas() >= minReplicas:
		limits = append(limits, "writes of new data fail for lack of space on as many hosts as min-replicas asks for")
	case slices.ContainsFunc(problems, func(p catalog.Problem) bool { return p.Code == "class-full" && p.Severity == critical }):
		limits = append(limits, "writes of new data fail for the media of a full class")
	}
	if has("below-min-replicas") || st.WritableReplicas() < minReplicas {
		limits = append(limits, "writes wait for min-replicas")
	}
	if has(string(catalog.MirrorNoSource)) {
		limits = append(limits, "the media of a mirror are read-only")
	}
	if len(limits) > 0 {
		return strings.Join(limits, "; ")
	}
	if slices.ContainsFunc(problems, func(p catalog.Problem) bool { return p.Severity == critical }) {
		return "some media or operations may fail, as the problems say"
	}
	const all = "all media can be read and written"
	if voters == nil || has("link-broken", "controller-cut-off") { // What a further failure would do is not known.
		return all
	}
	switch needed := indispensable(st, voters, minReplicas); len(needed) {
	case 0:
		return all + ", also if any one server fails"
	case 1:
		return all + " while server " + needed[0] + " runs"
	default:
		return all + " while servers " + listNames(needed) + " run"
	}
}

// clusterMinimum returns the most replicas that the cluster's min-replicas demands of any medium.
func clusterMinimum(st *catalog.State) int { return min(st.Overrides.MinReplicas, mostReplicas(st)) }

func isGateway(p catalog.Process) bool { return slices.Contains(p.Roles, gatewayRole) }

// indispensable lists the hosts without any one of which the cluster would have no quorum, no gateway,
// too few nodes for writes, or data that cannot be read.
func indispensable(st *catalog.State, voters []string, minReplicas int) []string {
	needed := map[string]bool{}
	require := func(minCount int, hosts []string) { // A host is listed once for each thing that it provides.
		count := map[string]int{}
		for _, host := range hosts {
			count[host]++
			if len(hosts)-count[host] < minCount {
				needed[host] = true
			}
		}
	}
	votes := map[string]string{}
	var gateways, writers []string
	for _, p := range st.Processes {
		if slices.Contains(voters, p.Member) {
			votes[p.Member] = p.Host
		}
		if isGateway(p) {
			gateways = append(gateways, p.Host)
		}
	}
	for _, n := range st.Nodes {
		if takes(n) {
			writers = append(writers, n.Host)
		}
	}
	require(len(voters)/2+1, slices.Collect(maps.Values(votes)))
	require(1, gateways)
	require(max(1, mostReplicas(st)-1), writers)
	if hosts := slices.Compact(slices.Sorted(slices.Values(writers))); minReplicas > 0 {
		require(minReplicas, hosts) // Without any one host, each of the others counts once.
	}
	for _, set := range st.Copysets {
		var holders, damaged []string
		for _, id := range set.Nodes {
			switch n := st.Nodes[id]; {
			case !readable(n) || isIncomplete(n):
			case damageOf(n).May(set.Contains):
				damaged = append(damaged, n.Host)
			default:
				holders = append(holders, n.Host)
			}
		}
		if len(holders) < needs(st, set) { // Each may have the last of some block.
			for _, host := range damaged {
				needed[host] = true
			}
		}
		if len(st.Copies) > 0 {
			require(needs(st, set), holders)
		}
	}
	return slices.Sorted(maps.Keys(needed))
}
