package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// reserved begins the keys that users' properties cannot have, now or in a later release.
const reserved = "atoll."

// These constants bound users' properties.
const (
	maxProps     = 256
	maxPropKey   = 255
	maxPropBytes = 64 << 10
)

// Of returns the settings of a medium, with defaults for those that its record lacks.
func Of(m catalog.Medium) (s Settings) {
	for _, d := range declarations() {
		d.load(&m, &s)
	}
	return s
}

// Create gives a new record, which has its name and kind, settings and properties. Errors are
// atoll.ErrInvalid and ErrTooLarge, and leave the record as it was, here and below.
func Create(m *catalog.Medium, s Settings, props map[string]string) error {
	return create(m, nil, s, props)
}

// Clone is Create for a clone, which inherits from parent some of what s leaves zero.
func Clone(m *catalog.Medium, parent catalog.Medium, s Settings, props map[string]string) error {
	return create(m, &parent, s, props)
}

func create(m, parent *catalog.Medium, s Settings, props map[string]string) error {
	next := *m
	if err := setProperties(&next, &s, props, true); err != nil {
		return err
	}
	for _, d := range declarations() {
		if err := d.create(&next, parent, &s); err != nil {
			return err
		}
	}
	if err := checkMinimumFits(&next); err != nil {
		return err
	}
	if parent != nil && HasVersionedPages(*parent) {
		NoteVersionedPages(&next)
	} else if parent != nil && HasBucketPages(*parent) {
		NoteBucketPages(&next)
	}
	*m = next
	return nil
}

// Change stores the settings that edit changes.
func Change(m *catalog.Medium, edit func(*Settings)) error {
	next, old := *m, Of(*m)
	s := old
	edit(&s)
	for _, d := range declarations() {
		if err := d.change(&next, &old, &s); err != nil {
			return err
		}
	}
	if err := checkMinimumFits(&next); err != nil {
		return err
	}
	if HasBucketPages(*m) {
		NoteBucketPages(&next)
	}
	*m = next
	return nil
}

// ChangeProperties sets users' properties, and the settings that are set like them. An empty
// value removes one.
func ChangeProperties(m *catalog.Medium, props map[string]string) error {
	next, s := *m, Of(*m)
	err := setProperties(&next, &s, props, false)
	if err == nil {
		err = Change(&next, func(to *Settings) { *to = s })
	}
	if err == nil {
		*m = next
	}
	return err
}

// RepairKeyspace stores the keyspace of a clone whose record lacks it, as those made by the first
// release do. It is that of the nearest ancestor that has one; lookup returns a medium's record.
func RepairKeyspace(m *catalog.Medium, lookup func(atoll.MediumID) (catalog.Medium, error)) (err error) {
	from := *m
	for from.Kind == catalog.KindDB && from.Props[KeyspaceProperty] == "" && from.Parent != nil {
		if from, err = lookup(from.Parent.Medium); err != nil {
			return fmt.Errorf("find the keyspace of %q: %w", m.Name, err)
		}
	}
	if Of(from).Keyspace == Split {
		setProp(m, KeyspaceProperty, string(Split))
	}
	return nil
}

// Properties returns the properties that users see; nil if there are none.
func Properties(m catalog.Medium) (out map[string]string) {
	all := declarations()
	for k, v := range m.Props {
		d := find(all, &m, k)
		userDefined := d == nil && !strings.HasPrefix(k, reserved)
		if userDefined || d != nil && d.declared().access == asProperty {
			if out == nil {
				out = map[string]string{}
			}
			out[k] = v
		}
	}
	return out
}

// find returns the setting that a medium keeps under a key of its Props, or nil.
func find(all []declaration, m *catalog.Medium, key string) declaration {
	for _, d := range all {
		if r := d.declared(); r.key == key && r.access != inPolicy && r.appliesTo(m) {
			return d
		}
	}
	return nil
}

// setProperties stores users' own properties in m, and puts those that are settings into s.
func setProperties(m *catalog.Medium, s *Settings, props map[string]string, isNew bool) error {
	all, stored := declarations(), maps.Clone(m.Props)
	if stored == nil {
		stored = map[string]string{}
	}
	for k, v := range props {
		d := find(all, m, k)
		settableNow := d != nil && d.declared().access == settable && !isNew
		switch {
		case settableNow || d != nil && d.declared().access == asProperty:
			d.parse(v, s)
		case d != nil || strings.HasPrefix(k, reserved):
			return fmt.Errorf("property %q is reserved for the server: %w", k, atoll.ErrInvalid)
		case k == "" || len(k) > maxPropKey:
			return fmt.Errorf("property %q: want a name of 1 to %d bytes: %w", k, maxPropKey, atoll.ErrInvalid)
		case v == "":
			delete(stored, k)
		default:
			stored[k] = v
		}
	}
	m.Props = stored
	shown, total := Properties(*m), 0
	for k, v := range shown {
		total += len(k) + len(v)
	}
	if len(shown) > maxProps || total > maxPropBytes {
		return fmt.Errorf("%d properties of %d bytes: want at most %d of %s: %w", len(shown), total, maxProps, atoll.FormatSize(maxPropBytes), atoll.ErrTooLarge)
	}
	return nil
}

// setProp changes one key in a copy of Props, which others may be reading. An empty value
// removes it.
func setProp(m *catalog.Medium, key, value string) {
	props := maps.Clone(m.Props)
	if props == nil {
		props = map[string]string{}
	}
	props[key] = value
	if value == "" {
		delete(props, key)
	}
	m.Props = props
}

// State is the key of something that servers note in a record. Users neither see nor set it, and
// clones inherit none but WasBucket.
type State string

// These are the declared states.
const (
	Staging     State = reserved + "staging"      // An import is under way.
	ImportLock  State = reserved + "import-lock"  // A MiMei import replaces the working state.
	Kept        State = reserved + "kept"         // Kept has the bytes that a deleted medium takes for its clones.
	AdminLimits State = reserved + "limits.admin" // AdminLimits has an administrator's limits, where the owner has changed them.
	Attachments State = reserved + "attachments"  // Attachments lists the block devices that may write to a volume.
	Incomplete  State = reserved + "incomplete"   // A new medium is being restored; the text says from where.
	Mirror      State = reserved + "mirror"       // The medium is read-only, as a member of the mirror of this name.
	BucketRules State = reserved + "bucket.rules" // BucketRules has a bucket's policy, tags, and rules for CORS and expiry.
	WasBucket   State = reserved + "bucket.was"   // The pages may be those of a bucket. See HasBucketPages.
	ReplicaOf   State = reserved + "replica-of"   // A database is read-only, as a replica of the Redis server at this address.
)

func states() []State {
	return []State{Staging, ImportLock, Kept, AdminLimits, Attachments, Incomplete, Mirror, BucketRules, WasBucket, ReplicaOf}
}

// Of returns the state's text in a record, empty if there is none.
func (k State) Of(m catalog.Medium) string { return m.Props[string(k)] }

// Set stores the state's text in a record; an empty text removes it.
func (k State) Set(m *catalog.Medium, text string) {
	atoll.Assert(slices.Contains(states(), k), "state %q of a medium is not declared", k)
	setProp(m, string(k), text)
}
