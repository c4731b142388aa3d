package settings

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
)

// Settings holds the settings of one medium. When a medium is created, a zero field asks for the default.
type Settings struct {
	Cache       CacheMode
	Description string
	Keyspace    Keyspace
	Redundancy  catalog.Policy // Redundancy has no classes.
	Classes     catalog.Classes
	Limits      qos.Limits
	Quota       int64  // Quota is in bytes, and 0 means no quota.
	Schedule    string // Schedule has the syntax of ParseSchedule.

	ScheduleLock  time.Duration // The schedule locks each version for so long.
	SkipUnchanged bool          // The schedule takes no version while the last one is current.

	Bucket string // Bucket is api.BucketOn for a file system that is served over S3.

	MinReplicas int // Writes wait rather than go to fewer replicas. 0 selects the cluster's minimum.

	Compress bool // Sealed data is compressed at the age Classes.ColdAfter. Classes.Compress is not used here.

	Exclusive bool // An exclusive volume admits one client at a time, and no restore while it has one.
}

// CacheMode says when a write to a block volume is acknowledged.
type CacheMode string

// These are the cache modes.
const (
	Writeback    CacheMode = "writeback"    // Only clients that replay lost writes, or report them, use the cache.
	Writethrough CacheMode = "writethrough" // No client uses the cache.
	Volatile     CacheMode = "volatile"     // All clients use the cache, as they do with Writeback up to release 0.3.0.
)

// Keyspace says whether each type of a database has keys of its own.
type Keyspace string

// These are the keyspaces.
const (
	Unified Keyspace = "unified"
	Split   Keyspace = "split"
)

// KeyspaceProperty is the property by which clients choose the keyspace of a new database.
const KeyspaceProperty = "keyspace"

// declarations has every setting.
func declarations() []declaration {
	return []declaration{
		declare(rules{key: "cache", mutable: atCreation, inherited: true}, value[CacheMode]{
			field: func(s *Settings) *CacheMode { return &s.Cache }, codec: text[CacheMode](),
			byDefault: Writeback, storeDefault: true, check: oneOf("cache mode", Volatile, Writeback, Writethrough),
			mayChange: func(from, to CacheMode) bool { return from != Writethrough && to != Writethrough }, // The primary keeps its cache.
		}),
		declare(rules{key: "description", mutable: anytime, access: settable}, value[string]{
			field: func(s *Settings) *string { return &s.Description }, codec: text[string](), // The catalog bounds its length.
		}),
		declare(rules{key: KeyspaceProperty, only: catalog.KindDB, mutable: never, inherited: true, access: asProperty}, value[Keyspace]{
			field: func(s *Settings) *Keyspace { return &s.Keyspace }, codec: text[Keyspace](),
			byDefault: Unified, check: oneOf("keyspace", Unified, Split),
		}),
		// The caller checks that the cluster has enough nodes, and supplies the cluster's default.
		declare(rules{key: "redundancy", access: inPolicy, mutable: anytime, inherited: true}, value[catalog.Policy]{
			field: func(s *Settings) *catalog.Policy { return &s.Redundancy }, codec: codec[catalog.Policy]{loadPolicy, storePolicy},
			byDefault: catalog.Policy{Replicas: catalog.DefaultReplicas}, storeDefault: true, check: checkPolicy,
		}),
		declare(rules{key: minReplicasKey, mutable: anytime, inherited: true}, value[int]{
			field: func(s *Settings) *int { return &s.MinReplicas }, codec: encoded(parseCount, strconv.Itoa), check: CheckMinReplicas,
		}),
		declare(rules{key: reserved + "exclusive", only: catalog.KindVolume, mutable: anytime, inherited: true}, value[bool]{
			field: func(s *Settings) *bool { return &s.Exclusive }, codec: encoded(func(text string) bool { return text == "true" }, strconv.FormatBool),
		}),
		// The caller checks that the cluster has the classes.
		declare(rules{key: "classes", access: inPolicy, mutable: anytime, inherited: true}, value[catalog.Classes]{
			field: func(s *Settings) *catalog.Classes { return &s.Classes }, codec: codec[catalog.Classes]{loadClasses, storeClasses},
			check: checkClasses,
		}),
		// The caller checks that the kind and the redundancy allow it.
		declare(rules{key: "compress", access: inPolicy, mutable: anytime, inherited: true}, value[bool]{
			field: func(s *Settings) *bool { return &s.Compress }, codec: codec[bool]{loadCompress, storeCompress},
		}),
		declare(rules{key: reserved + "limits", mutable: anytime}, value[qos.Limits]{
			field: func(s *Settings) *qos.Limits { return &s.Limits }, codec: encoded(parseLimits, formatLimits),
			check: func(l qos.Limits) error { return l.Check() },
		}),
		declare(rules{key: reserved + "quota", mutable: anytime}, value[int64]{
			field: func(s *Settings) *int64 { return &s.Quota }, codec: encoded(parseBytes, formatBytes), check: checkQuota,
		}),
		declare(rules{key: reserved + "schedule", mutable: anytime}, value[string]{
			field: func(s *Settings) *string { return &s.Schedule }, codec: text[string](),
			check: func(s string) error { _, err := ParseSchedule(s); return err },
		}),
		// The caller checks the cluster's cap.
		declare(rules{key: reserved + "schedule-lock", mutable: anytime}, value[time.Duration]{
			field: func(s *Settings) *time.Duration { return &s.ScheduleLock }, codec: encoded(parseLength, time.Duration.String), check: checkLength,
		}),
		declare(rules{key: reserved + "skip-unchanged", mutable: anytime}, value[bool]{
			field: func(s *Settings) *bool { return &s.SkipUnchanged }, codec: encoded(func(text string) bool { return text == "true" }, strconv.FormatBool),
		}),
		declare(rules{key: reserved + "bucket", only: catalog.KindFS, mutable: anytime, inherited: true, access: asProperty}, value[string]{
			field: func(s *Settings) *string { return &s.Bucket }, codec: text[string](), check: checkBucket,
		}),
	}
}

func oneOf[T ~string](what string, values ...T) func(T) error {
	return func(v T) error {
		if slices.Contains(values, v) {
			return nil
		}
		list, last := values[0], len(values)-1
		for _, value := range values[1:last] {
			list += ", " + value
		}
		return fmt.Errorf("%s %q: want %s or %s: %w", what, v, list, values[last], atoll.ErrInvalid)
	}
}

func loadPolicy(m *catalog.Medium, _ string) catalog.Policy {
	p := m.Policy
	p.Classes = catalog.Classes{}
	return p
}

// storePolicy keeps the size of segments, and the classes.
func storePolicy(m *catalog.Medium, _ string, p catalog.Policy) {
	p.Segment, p.Classes = cmp.Or(p.Segment, m.Policy.Segment), m.Policy.Classes
	ReplacePolicy(m, p)
}

func loadClasses(m *catalog.Medium, _ string) catalog.Classes {
	c := m.Policy.Classes
	c.Compress = false
	return c
}

// checkClasses allows an age without a cold class, because compression may use it.
func checkClasses(c catalog.Classes) error {
	c.Compress = true
	return c.Check()
}

func loadCompress(m *catalog.Medium, _ string) bool { return m.Policy.Compress }

func storeCompress(m *catalog.Medium, _ string, on bool) {
	p := m.Policy
	p.Compress = on
	ReplacePolicy(m, p)
}

func storeClasses(m *catalog.Medium, _ string, c catalog.Classes) {
	p := m.Policy
	p.Classes, p.Compress = c, m.Policy.Compress
	ReplacePolicy(m, p)
}

// ReplacePolicy gives a medium a policy, and notes a code of which shards may remain.
func ReplacePolicy(m *catalog.Medium, p catalog.Policy) {
	if old := m.Policy.SealedCode(); old.Data > 0 && old != p.SealedCode() && !slices.Contains(m.FormerCodes, old) {
		m.FormerCodes = append(slices.Clone(m.FormerCodes), old)
	}
	m.Policy = p
}

func checkPolicy(p catalog.Policy) error {
	_, err := catalog.ParseRedundancy(p.Redundancy())
	return err
}

// storedLimit is a limit in a medium's record, under its kind's name.
type storedLimit struct {
	Rate   int64 `json:"rate"`
	Burst  int64 `json:"burst,omitempty"`
	Length int64 `json:"length,omitempty"` // Length is in seconds.
}

// parseLimits decodes stored limits. Unreadable text means no limits.
func parseLimits(text string) (out qos.Limits) {
	var stored map[string]storedLimit
	if json.Unmarshal([]byte(text), &stored) != nil {
		return out
	}
	for name, l := range stored {
		if k, err := qos.ParseKind(name); err == nil {
			out[k] = qos.Limit{Rate: l.Rate, Burst: l.Burst, Length: time.Duration(l.Length) * time.Second}
		}
	}
	return out
}

func formatLimits(l qos.Limits) string {
	stored := map[string]storedLimit{}
	for k, x := range l {
		if x != (qos.Limit{}) {
			stored[qos.Kind(k).String()] = storedLimit{x.Rate, x.Burst, int64(x.Length / time.Second)}
		}
	}
	text, _ := json.Marshal(stored) // Encoding numbers cannot fail.
	return string(text)
}

func parseBytes(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return max(n, 0)
}

func formatBytes(n int64) string { return strconv.FormatInt(n, 10) }

func checkQuota(n int64) error {
	if n < 0 {
		return fmt.Errorf("quota of %d bytes: want 0 or more: %w", n, atoll.ErrInvalid)
	}
	return nil
}

func parseLength(text string) time.Duration {
	d, _ := time.ParseDuration(text)
	return max(d, 0)
}

func checkLength(d time.Duration) error {
	if d < 0 || d > catalog.MaxLock {
		return fmt.Errorf("lock of %s: want 0 to 100 years: %w", d, atoll.ErrInvalid)
	}
	return nil
}
