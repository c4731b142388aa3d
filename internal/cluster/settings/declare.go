package settings

import (
	"cmp"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// mutability says when a setting can be chosen.
type mutability int

const (
	never      mutability = iota // The data depend on the setting, so it is chosen once. A clone has its parent's.
	atCreation                   // The setting is chosen for each new medium or clone.
	anytime
)

// access says how the calls for properties treat a setting.
type access int

const (
	hidden     access = iota // The setting's key is refused.
	settable                 // The setting is changed like a property, but not shown as one.
	asProperty               // The setting is given and shown as a property.
	inPolicy                 // The setting is not kept in Props, where its key is free for users.
)

// rules are the part of a declaration that does not depend on its type.
type rules struct {
	key       string
	only      catalog.MediumKind // only is the kind that has the setting, or empty for all kinds.
	mutable   mutability
	inherited bool // Clones inherit the setting.
	access    access
}

func (r rules) appliesTo(m *catalog.Medium) bool { return r.only == "" || r.only == m.Kind }

// value is the part of a declaration that depends on its type.
type value[T comparable] struct {
	field        func(*Settings) *T
	codec        codec[T]
	byDefault    T
	storeDefault bool          // The default is stored, so that a medium keeps it if a later release has another.
	check        func(T) error // check validates a non-zero value. If it is nil, all are valid.

	mayChange func(from, to T) bool // mayChange, if set, allows some changes of a setting that is chosen at creation.
}

// codec keeps a value in a record. Zero is no value.
type codec[T comparable] struct {
	load  func(m *catalog.Medium, key string) T
	store func(m *catalog.Medium, key string, v T)
}

// encoded keeps a value as text in Props.
func encoded[T comparable](parse func(string) T, format func(T) string) codec[T] {
	var zero T
	return codec[T]{
		load: func(m *catalog.Medium, key string) T {
			if m.Props[key] == "" {
				return zero
			}
			return parse(m.Props[key])
		},
		store: func(m *catalog.Medium, key string, v T) {
			if v == zero {
				setProp(m, key, "")
			} else {
				setProp(m, key, format(v))
			}
		},
	}
}

func text[T ~string]() codec[T] {
	return encoded(func(s string) T { return T(s) }, func(v T) string { return string(v) })
}

// declaration is a setting of any type.
type declaration interface {
	declared() rules
	// load sets its field of s to the record's value, or the default.
	load(m *catalog.Medium, s *Settings)
	// create stores its field of s in a new record, which is a clone's if parent is not nil.
	create(m, parent *catalog.Medium, s *Settings) error
	// change stores its field of s if that differs from old.
	change(m *catalog.Medium, old, s *Settings) error
	// parse sets its field of s from the text of a property.
	parse(text string, s *Settings)
}

type typed[T comparable] struct {
	rules
	value[T]
}

func declare[T comparable](r rules, v value[T]) declaration { return &typed[T]{r, v} }

func (d *typed[T]) declared() rules { return d.rules }

func (d *typed[T]) load(m *catalog.Medium, s *Settings) {
	if d.appliesTo(m) {
		*d.field(s) = cmp.Or(d.codec.load(m, d.key), d.byDefault)
	}
}

// validate checks its field of s.
func (d *typed[T]) validate(s *Settings) error {
	var zero T
	if v := *d.field(s); v != zero && d.check != nil {
		return d.check(v)
	}
	return nil
}

func (d *typed[T]) create(m, parent *catalog.Medium, s *Settings) error {
	var zero T
	v := *d.field(s)
	if parent != nil && d.inherited && d.appliesTo(m) {
		had := d.codec.load(parent, d.key)
		if v != zero && d.mutable == never && v != cmp.Or(had, d.byDefault) {
			return fmt.Errorf("the %s of a clone is that of its parent: %w", d.key, atoll.ErrInvalid)
		}
		v = cmp.Or(v, had)
	}
	if d.storeDefault && d.appliesTo(m) {
		v = cmp.Or(v, d.byDefault)
	}
	if v == zero {
		return nil
	}
	return d.store(m, s, v)
}

func (d *typed[T]) change(m *catalog.Medium, old, s *Settings) error {
	v := *d.field(s)
	if v == *d.field(old) || cmp.Or(v, d.byDefault) == *d.field(old) {
		return nil
	}
	restricted := d.mutable != anytime && d.appliesTo(m)
	if restricted && (d.mayChange == nil || !d.mayChange(*d.field(old), v)) {
		return fmt.Errorf("the %s of %q is chosen when it is made, and cannot be changed: %w", d.key, m.Name, atoll.ErrInvalid)
	}
	if d.storeDefault {
		v = cmp.Or(v, d.byDefault)
	}
	return d.store(m, s, v)
}

// store stores v if what was asked for in s is valid.
func (d *typed[T]) store(m *catalog.Medium, s *Settings, v T) error {
	if !d.appliesTo(m) {
		return fmt.Errorf("%q has no %s, which is for media of kind %s: %w", m.Name, d.key, d.only, atoll.ErrInvalid)
	}
	if err := d.validate(s); err != nil {
		return err
	}
	d.codec.store(m, d.key, v)
	return nil
}

func (d *typed[T]) parse(text string, s *Settings) {
	*d.field(s) = d.codec.load(&catalog.Medium{Props: map[string]string{d.key: text}}, d.key)
}
