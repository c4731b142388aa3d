package atoll

// MiMeiDir is the directory in which the MiMei gateway keeps its media. Only
// administrators may create it: whoever owns it can replace MiMei's own database.
const MiMeiDir = "mimei"
