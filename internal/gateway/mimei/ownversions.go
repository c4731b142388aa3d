package mimei

// MadeVersion reports whether a version's properties are those of one that MiMei has made.
func MadeVersion(properties map[string]string) bool { return properties[propVer] != "" }
