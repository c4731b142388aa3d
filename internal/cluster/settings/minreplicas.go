package settings

import (
	"fmt"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const minReplicasKey = reserved + "min-replicas"

// MinReplicas returns the number of replicas below which a medium's writes wait, or 0 if neither
// the medium nor the cluster has a minimum. It is fast enough for the data path.
func MinReplicas(st *catalog.State, m *catalog.Medium) int {
	n := parseCount(m.Props[minReplicasKey])
	if n == 0 && st.Overrides.MinReplicas > 0 { // The cluster's minimum never allows fewer replicas than no minimum does.
		n = max(st.Overrides.MinReplicas, m.Policy.Replicas-1)
	}
	return min(n, m.Policy.Replicas)
}

// CheckMinReplicas refuses a minimum that no medium can have.
func CheckMinReplicas(n int) error {
	if n < 0 || n > atoll.MaxCopies {
		return fmt.Errorf("min-replicas %d: want 0 to %d: %w", n, atoll.MaxCopies, atoll.ErrInvalid)
	}
	return nil
}

// ParseMinReplicas parses and checks a minimum.
func ParseMinReplicas(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("min-replicas %.32q: want a number from 0 to %d: %w", text, atoll.MaxCopies, atoll.ErrInvalid)
	}
	return n, CheckMinReplicas(n)
}

// ParseReplicaTimeout parses and checks the setting replica-timeout.
func ParseReplicaTimeout(text string) (time.Duration, error) {
	d, err := atoll.ParseDuration(text)
	if err == nil && (d < time.Second || d > time.Minute) {
		return 0, fmt.Errorf("want 1s to 60s: %w", atoll.ErrInvalid)
	}
	return d, err
}

// checkMinimumFits refuses a record whose own minimum exceeds its replicas.
func checkMinimumFits(m *catalog.Medium) error {
	n := parseCount(m.Props[minReplicasKey])
	if n <= m.Policy.Replicas {
		return nil
	}
	return fmt.Errorf("min-replicas is %d, but %s writes only %d; lower min-replicas: %w", n, m.Policy.Redundancy(), m.Policy.Replicas, atoll.ErrInvalid)
}

// parseCount returns 0 for text that is not a count.
func parseCount(text string) int {
	if text == "" { // Atoi would allocate an error.
		return 0
	}
	n, _ := strconv.Atoi(text)
	return max(n, 0)
}
