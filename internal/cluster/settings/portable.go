package settings

import (
	"cmp"
	"time"

	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
)

// Portable is how settings leave the cluster, as JSON in copies and mirrors. Fields may be added.
type Portable struct {
	// Redundancy is empty where nobody chose it, and the cluster was too small for the default.
	Redundancy  string            `json:"redundancy,omitempty"`
	Cache       string            `json:"cache,omitempty"`
	Encrypted   bool              `json:"encrypted,omitempty"` // The cluster encrypts the medium at rest.
	Description string            `json:"description,omitempty"`
	Quota       int64             `json:"quota,omitempty"`
	Schedule    string            `json:"schedule,omitempty"`
	Limits      map[string]Limit  `json:"limits,omitempty"`     // The keys are the names of qos.Kind.
	Properties  map[string]string `json:"properties,omitempty"` // The keyspace is among them.

	Class       string  `json:"class,omitempty"`
	ColdClass   string  `json:"coldClass,omitempty"`
	ColdSeconds float64 `json:"coldSeconds,omitempty"`
	Compress    bool    `json:"compress,omitempty"`
	// CompressSeconds is the age without a cold class. Older releases refuse ColdSeconds then, and drop Class with it.
	CompressSeconds float64 `json:"compressSeconds,omitempty"`

	MinReplicas int `json:"minReplicas,omitempty"`

	Volatile  bool `json:"volatile,omitempty"` // Cache is then "writeback", since older releases refuse other modes.
	Exclusive bool `json:"exclusive,omitempty"`

	ScheduleLockSeconds float64 `json:"scheduleLockSeconds,omitempty"`
	SkipUnchanged       bool    `json:"skipUnchanged,omitempty"`
}

// Limit is a qos.Limit in Portable.
type Limit struct {
	Rate    int64 `json:"rate"`
	Burst   int64 `json:"burst,omitempty"`
	Seconds int64 `json:"seconds,omitempty"`
}

// Export returns the settings and properties of a medium.
func Export(m catalog.Medium) Portable {
	s := Of(m)
	p := Portable{
		Cache: string(s.Cache), Encrypted: m.Encrypted(), Description: s.Description, Quota: s.Quota, Schedule: s.Schedule,
		Limits: map[string]Limit{}, Properties: Properties(m), MinReplicas: s.MinReplicas, Exclusive: s.Exclusive,
		Class: s.Classes.Class, ColdClass: s.Classes.ColdClass, ColdSeconds: s.Classes.ColdAfter.Seconds(), Compress: s.Compress,
		ScheduleLockSeconds: s.ScheduleLock.Seconds(), SkipUnchanged: s.SkipUnchanged,
	}
	if p.ColdClass == "" {
		p.ColdSeconds, p.CompressSeconds = 0, p.ColdSeconds
	}
	if s.Cache == Volatile {
		p.Cache, p.Volatile = string(Writeback), true
	}
	if s.Redundancy.Origin != catalog.OriginFewNodes {
		p.Redundancy = s.Redundancy.Redundancy()
	}
	for kind, l := range s.Limits {
		if l != (qos.Limit{}) {
			p.Limits[qos.Kind(kind).String()] = Limit{l.Rate, l.Burst, int64(l.Length / time.Second)}
		}
	}
	return p
}

// Settings is the inverse of Export, for Create with p.Properties. It leaves out a redundancy or
// limit that it does not know.
func (p Portable) Settings() Settings {
	s := Settings{Cache: CacheMode(p.Cache), Description: p.Description, Quota: p.Quota, Schedule: p.Schedule, MinReplicas: p.MinReplicas, Exclusive: p.Exclusive}
	s.Classes = catalog.Classes{Class: p.Class, ColdClass: p.ColdClass, ColdAfter: time.Duration(cmp.Or(p.ColdSeconds, p.CompressSeconds) * float64(time.Second))}
	s.Compress = p.Compress
	s.ScheduleLock, s.SkipUnchanged = time.Duration(p.ScheduleLockSeconds*float64(time.Second)), p.SkipUnchanged
	if p.Volatile {
		s.Cache = Volatile
	}
	if policy, err := catalog.ParseRedundancy(p.Redundancy); err == nil {
		s.Redundancy = policy
	}
	for name, l := range p.Limits {
		if kind, err := qos.ParseKind(name); err == nil {
			s.Limits[kind] = qos.Limit{Rate: l.Rate, Burst: l.Burst, Length: time.Duration(l.Seconds) * time.Second}
		}
	}
	return s
}

// ForMirror leaves out what the operator of each cluster decides alone.
func (p Portable) ForMirror() Portable {
	p.Redundancy, p.Quota, p.Schedule, p.Limits = "", 0, "", nil
	p.Class, p.ColdClass, p.ColdSeconds, p.Compress, p.CompressSeconds = "", "", 0, false, 0
	p.ScheduleLockSeconds, p.SkipUnchanged = 0, false
	return p
}
