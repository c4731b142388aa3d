package atoll

// NoClass reports whether a word is one by which users clear a disk class.
func NoClass(word string) bool { return word == "any" || word == "none" || word == "auto" }
