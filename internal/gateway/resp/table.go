package resp

// commandTable returns the commands by name.
func commandTable() map[string]*command {
	table := make(map[string]*command)
	for _, list := range [][]command{stringCommands(), bitCommands(), keyCommands(), listCommands(), hashCommands(), setCommands(), zsetCommands(), geoCommands(), hllCommands(), streamCommands(), scriptCommands(), serverCommands(), pubsubCommands(), transferCommands()} {
		for i := range list {
			list[i].flags |= spaceFlags(list[i].name)
			table[list[i].name] = &list[i]
		}
	}
	return table
}
