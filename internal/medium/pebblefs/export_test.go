package pebblefs

import "github.com/cockroachdb/pebble/v2"

// Listener returns the handlers of Pebble's events.
func (x *Index) Listener() *pebble.EventListener { return x.listener() }
