package db

// Libraries of functions belong to a database as its keys do, so they have its copies,
// versions and clones; what clears a database leaves them.

// Libraries returns the texts of all libraries by name.
func (tx *Tx) Libraries() map[string]string {
	list := make(map[string]string)
	it := tx.walk([]byte{prefixLibrary}, []byte{prefixLibrary + 1}, false)
	defer it.close()
	for it.next() {
		list[string(it.key[1:])] = string(it.val)
	}
	return list
}

// SetLibrary gives a library another text; an empty one removes it.
func (tx *Tx) SetLibrary(name, text string) {
	r := tx.load(append([]byte{prefixLibrary}, name...))
	tx.seq()
	if text == "" {
		tx.del(r)
		return
	}
	tx.atLeast(formatLibraries)
	tx.put(r, []byte(text))
}
