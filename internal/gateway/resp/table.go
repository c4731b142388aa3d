package resp

import (
	"slices"
	"strings"
)

// commandTable returns the commands by name, and with their subcommands by id.
func commandTable() (table map[string]*command, byID []*command) {
	table = make(map[string]*command)
	add := func(row commandRow) *command {
		byID = append(byID, &command{commandRow: row, id: len(byID)})
		return byID[len(byID)-1]
	}
	for _, group := range []struct {
		flags flags
		rows  []commandRow
	}{
		{onData, slices.Concat(stringCommands(), bitCommands(), keyCommands(), listCommands(), hashCommands(), fieldCommands(), setCommands(), zsetCommands(), geoCommands(), hllCommands(), streamCommands())},
		{0, slices.Concat(scriptCommands(), serverCommands(), pubsubCommands(), transferCommands(), swapCommands())},
	} {
		for _, row := range group.rows {
			row.flags |= group.flags | spaceFlags(row.name) | lookupFlags(row) | limitFlags(row.name) | fastFlags(row.name)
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
