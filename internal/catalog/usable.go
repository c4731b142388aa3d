package catalog

import (
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// UserFree returns the free space above the reserve that new data must leave. It is negative inside the reserve.
func (r NodeReport) UserFree() int64 { return r.Free - atoll.ReservesFor(r.Total).Users }

// UsableFree returns how much more data the cluster takes at so many replicas, with what compaction can reclaim.
// If fewer nodes are up, it is the raw space that one replica on each can use, divided by replicas.
func (st *State) UsableFree(replicas int) int64 {
	var held int64
	up := 0
	for _, n := range st.Nodes {
		if n.Up && !n.Report.Silent && n.State != NodeRemoved {
			up, held = up+1, held+max(n.Report.Held(), 0)
		}
	}
	reclaimable := min(float64(st.SpaceUse().Reclaimable)/float64(max(held, 1)), 1)
	domains := domainsOf(slices.Collect(maps.Values(st.Nodes)), reclaimable)
	placed := min(up, replicas)
	if domains.sum(func(int64) int64 { return 1 }, int64(replicas), int64(replicas)) == int64(replicas-1) {
		placed = replicas - 1 // Writes go on beside a node that is up but has failed.
	}
	return domains.holds(placed) * int64(min(up, replicas)) / int64(max(replicas, 1))
}

// domains has the free bytes of nodes, by rack and host.
type domains map[string]map[string][]int64

// domainsOf returns the free space of the nodes that take data, if a share of what each holds can be reclaimed.
func domainsOf(nodes []Node, reclaimable float64) domains {
	d := domains{}
	for _, n := range nodes {
		if !n.Up || n.Report.Silent || n.Report.ReadOnly || n.State != NodeActive {
			continue
		}
		free := n.Report.UserFree()
		if n.Report.Full {
			free = min(free, 0)
		}
		free += int64(reclaimable * float64(max(n.Report.Held(), 0)))
		if d[n.Rack] == nil {
			d[n.Rack] = map[string][]int64{}
		}
		d[n.Rack][n.Host] = append(d[n.Rack][n.Host], max(free, 0))
	}
	return d
}

// holds returns how many bytes fit if the replicas of each are on different nodes, and on as many hosts and
// racks as placement spreads them over.
func (d domains) holds(replicas int) int64 {
	if replicas < 1 {
		return 0
	}
	n, perHost, perRack := int64(replicas), int64(1), int64(1)
	one := func(int64) int64 { return 1 }
	for perHost < n && d.sum(one, perHost, n) < n {
		perHost++
	}
	for perRack < n && d.sum(one, perHost, perRack) < n {
		perRack++
	}
	var fits int64
	for step := int64(1) << 58; step > 0; step /= 2 {
		data := fits + step
		if d.sum(func(free int64) int64 { return min(free, data) }, perHost*data, perRack*data) >= n*data {
			fits = data
		}
	}
	return fits
}

// sum adds up what the nodes offer, with a limit for each host and each rack.
func (d domains) sum(offer func(free int64) int64, perHost, perRack int64) (all int64) {
	for _, hosts := range d {
		var rack int64
		for _, nodes := range hosts {
			var host int64
			for _, free := range nodes {
				host += offer(free)
			}
			rack += min(host, perHost)
		}
		all += min(rack, perRack)
	}
	return all
}
