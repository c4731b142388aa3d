package rdb

import (
	"cmp"
	"fmt"
)

// These constants limit the sizes of what is read and written.
const (
	// MaxElement is the size of the longest key, element, stream entry or command argument.
	MaxElement = 512 << 20
	// MaxString is the size of the longest value of a string key.
	MaxString = 4 << 30
	// MaxPayload is the size of the longest payload that is written.
	MaxPayload = 1 << 30
	// PartSize is the size of the parts in which the value of a string key passes.
	PartSize = 256 << 10
	// maxFields limits the number of names and values of a stream entry, or of arguments of a command.
	maxFields = 1 << 20
)

// Type is the type of a key.
type Type byte

// These are the key types.
const (
	String Type = iota + 1
	List
	Set
	SortedSet
	Hash
	Stream
	// TimedHash is a hash with fields that expire, for a Writer. A Reader calls it a Hash.
	TimedHash
)

// Kind says what an Item is, and which of its fields are set.
type Kind byte

// Each kind's comment lists the Item fields that it sets. Key and EndKey enclose the items of a value. A stream has
// its entries, its state, and then for each group: Group, all Pending, each Consumer with what it has Owned,
// EndGroup.
const (
	Database    Kind = iota + 1 // Number: the database of the keys that follow
	Library                     // Value: the text of a library of functions
	Key                         // Name, Type, Time of expiry or 0
	EndKey                      //
	StringPart                  // Value, at the offset Number; an empty string has one part
	Element                     // Value, of a list
	Member                      // Name, of a set; with Score, of a sorted set
	Field                       // Name, Value, Time of expiry or 0
	Entry                       // ID, Fields: names and values
	StreamState                 // ID: the last; Deleted: the highest deleted; Number: entries ever added
	Group                       // Name, ID: the last delivered; Number: entries read, or -1
	Pending                     // ID, Time of the last delivery, Number of deliveries
	Consumer                    // Name, Time when it was last seen
	Owned                       // ID of a pending entry, Name of its consumer; released ones have none
	EndGroup                    //
	Idempotence                 // Number: ids that a stream remembers for XADD IDMP
	ModuleData                  // Name of a module's type that has stored data outside of keys
)

// Item is one step of a file or payload. It and its slices are valid only during the call that
// receives it. Times are in ms since 1970.
type Item struct {
	Kind        Kind
	Type        Type
	TimedFields bool // TimedFields is set on the Key of a hash whose fields may expire.
	Name, Value []byte
	Fields      [][]byte
	ID, Deleted ID
	Score       float64
	Time        int64
	Number      int64
}

// ID is the id of a stream entry.
type ID struct{ Ms, Seq uint64 }

func (i ID) compare(j ID) int { return cmp.Or(cmp.Compare(i.Ms, j.Ms), cmp.Compare(i.Seq, j.Seq)) }

// Error is a failure at a place in the input.
type Error struct {
	Offset int64
	Key    []byte // Key is the key that was being read, or nil between keys.
	Err    error
}

// Error implements error.
func (e *Error) Error() string {
	if e.Key == nil {
		return fmt.Sprintf("offset %d: %v", e.Offset, e.Err)
	}
	return fmt.Sprintf("offset %d, key %.200q: %v", e.Offset, e.Key, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }
