package resp

import "strings"

// commandTable returns the commands by name, and with their subcommands by id.
func commandTable() (table map[string]*command, byID []*command) {
	table = make(map[string]*command)
	add := func(row commandRow) *command {
		byID = append(byID, &command{commandRow: row, id: len(byID)})
		return byID[len(byID)-1]
	}
	for _, list := range [][]commandRow{stringCommands(), bitCommands(), keyCommands(), listCommands(), hashCommands(), fieldCommands(), setCommands(), zsetCommands(), geoCommands(), hllCommands(), streamCommands(), scriptCommands(), serverCommands(), pubsubCommands(), transferCommands(), swapCommands()} {
		for _, row := range list {
			row.flags |= spaceFlags(row.name) | lookupFlags(row)
			table[row.name] = add(row)
		}
	}
	eachCommandDoc(func(name string, doc commandDoc) {
		parent, _, isSub := strings.Cut(name, "|")
		cmd := table[parent]
		if isSub {
			sub := add(commandRow{name: name})
			cmd.subcommands = append(cmd.subcommands, sub)
			cmd = sub
		}
		cmd.doc = doc
	})
	return table, byID
}

// subcommand returns one by name, in any case; nil if there is none.
func (cmd *command) subcommand(name []byte) *command {
	for _, sub := range cmd.subcommands {
		if is(name, sub.name[len(cmd.name)+1:]) {
			return sub
		}
	}
	return nil
}
