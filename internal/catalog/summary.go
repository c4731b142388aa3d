package catalog

// Summary is what a listing shows of a medium. A closed medium's head keeps it, so that
// a listing opens nothing.
type Summary struct {
	Mapped   int64  `json:"mapped,omitempty"`   // bytes of data in the current state
	Versions int    `json:"versions,omitempty"` // that users see
	Last     uint64 `json:"last,omitempty"`     // number of NAME@last; 0: none
	Release  uint64 `json:"release,omitempty"`  // number of NAME@release; 0: none
}
