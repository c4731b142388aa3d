package cli

import (
	"slices"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

// unhealthy reports whether a medium's health needs to be shown. Directories have none.
func unhealthy(health string) bool { return health != "" && health != "healthy" }

// withHealth adds a last column to a table with one row for each medium, unless all are healthy.
// The other columns keep their places for scripts.
func withHealth(headers []string, rows [][]string, media []*atollv1.Volume) ([]string, [][]string) {
	if !slices.ContainsFunc(media, func(v *atollv1.Volume) bool { return unhealthy(v.Health) }) {
		return headers, rows
	}
	for i, v := range media {
		rows[i] = append(rows[i], orDash(v.Health))
	}
	return append(headers, "HEALTH"), rows
}
