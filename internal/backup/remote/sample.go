package remote

// Sample selects a share of a store's packs. Each pack always belongs to the same one of 100 groups, so
// consecutive samples cover all packs before they repeat any.
type Sample struct {
	// From is the first group, and Percent the number of groups. Group 0 follows group 99.
	From, Percent int
}

func (s Sample) has(id packID) bool {
	group := int((id.session + uint64(id.number)) % 100) // Sessions are random.
	return (group+100-s.From%100)%100 < s.Percent
}
