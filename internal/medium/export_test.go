package medium

import "github.com/atollstore/atoll/internal/stream"

// Registry returns what the lanes' writers use.
func (m *Medium) Registry() stream.Registry { return registry{m} }
