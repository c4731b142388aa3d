package offsite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var modelNames = []string{"a", "b", "c"}

// modelMedium is the truth about a medium.
type modelMedium struct {
	cluster *modelCluster
	id      atoll.MediumID
	source  string
	name    string
	deleted bool
	origin  *modelMedium
	dates   []time.Time // dates has each version's time by the cluster's clock.
	copied  uint64      // copied is the highest version that was copied.
}

type modelCluster struct {
	id   string
	skew time.Duration
	live map[string]*modelMedium
}

// model is two clusters that share a store, and a third, empty one that only asks.
type model struct {
	*testing.T
	random   *rand.Rand
	jumps    bool
	now      time.Time
	clusters []*modelCluster
	media    map[string]*modelMedium // The key is the source.
	copies   []Copy
	labels   map[string]label
	serial   int
}

// Every restore gives what the model says or refuses, and it does not refuse an unambiguous name.
func TestHistories(t *testing.T) {
	tiertest.Standard(t)
	seeds := uint64(60)
	if tiertest.FullSize() {
		seeds *= 50
	}
	for seed := range seeds {
		passed := t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &model{
				T: t, random: rand.New(rand.NewPCG(seed, 0)), jumps: seed%4 != 0, now: monday,
				media: map[string]*modelMedium{}, labels: map[string]label{},
			}
			for i := range byte(3) {
				m.clusters = append(m.clusters, &modelCluster{id: atoll.UUID{i + 1}.String(), live: map[string]*modelMedium{}})
			}
			for range 80 {
				m.step(m.clusters[m.random.IntN(2)])
				asker := m.clusters[m.random.IntN(3)]
				m.checkName(asker, m.anyName())
				m.checkAll(asker)
				m.checkSource(asker)
			}
		})
		if !passed {
			break
		}
	}
}

func (m *model) anyName() string { return modelNames[m.random.IntN(len(modelNames))] }

func (m *model) step(c *modelCluster) {
	m.now = m.now.Add(time.Duration(1+m.random.IntN(6)) * time.Hour)
	name, otherName := m.anyName(), m.anyName()
	x, other := c.live[name], c.live[otherName]
	switch op := m.random.IntN(12); {
	case op == 0 && m.jumps:
		c.skew = time.Duration(m.random.IntN(3)-1) * 30 * 24 * time.Hour
	case x == nil && op < 6: // Restore.
		if origin := m.checkName(c, otherName); origin != nil {
			m.create(c, name).origin = origin
		}
	case x == nil && other != nil && op < 8: // Clone, which repeats the parent's numbers and dates.
		m.create(c, name).dates = slices.Clone(other.dates)
	case x == nil:
		m.create(c, name)
	case op == 1: // Delete.
		x.deleted, c.live[name] = true, nil
	case op == 2 && other != nil: // Swap.
		x.name, other.name, c.live[name], c.live[otherName] = otherName, name, other, x
	case op <= 3 && x != other: // Rename, perhaps over another medium.
		if other != nil {
			other.deleted = true
		}
		x.name, c.live[name], c.live[otherName] = otherName, nil, x
	case op <= 5 && len(x.dates) > 0:
		m.copy(x, 1+m.random.IntN(len(x.dates)), false)
	default:
		if x.dates = append(x.dates, m.now.Add(c.skew)); op > 6 {
			m.copy(x, len(x.dates), true)
		}
	}
	_, changed := m.view(c)
	for _, h := range changed {
		m.labels[h.source] = h.label
	}
}

func (m *model) create(c *modelCluster, name string) *modelMedium {
	x := &modelMedium{cluster: c, id: atoll.MediumID(m.random.Uint64()), name: name}
	x.source = c.id + "/" + x.id.String()
	c.live[name], m.media[x.source] = x, x
	return x
}

// copy stores a version, and applies retention.
func (m *model) copy(x *modelMedium, version int, scheduled bool) {
	m.serial++
	c := Copy{Meta: Metadata{Name: x.name, Version: uint64(version), Scheduled: scheduled}}
	c.ID, c.Medium, c.Version = fmt.Sprintf("%v-%010x-%016x", x.id, m.serial, m.random.Uint64()), x.source, fmt.Sprint(version)
	c.Time, c.Finished = x.dates[version-1], m.now.Add(x.cluster.skew)
	if version < len(x.dates) {
		c.Meta.Newest = uint64(len(x.dates))
	}
	m.copies, x.copied = append(m.copies, c), max(x.copied, c.Meta.Version)
	for _, old := range expired([]settings.Rule{{Name: "daily", Keep: 3}}, newListing("vault", m.copiesOf(x), nil).Copies()) {
		m.copies = slices.DeleteFunc(m.copies, func(c Copy) bool { return c.ID == old.ID })
	}
}

func (m *model) copiesOf(x *modelMedium) []Copy {
	return filter(m.copies, func(c Copy) bool { return c.Medium == x.source })
}

// view returns a cluster's chooser, and the labels that it has to store.
func (m *model) view(c *modelCluster) (Chooser, []history) {
	ch := Chooser{Listing: newListing("vault", m.copies, m.labels), Origins: map[string]string{}, Now: m.now.Add(c.skew)}
	locations := map[atoll.MediumID]Location{}
	for _, x := range m.media {
		if x.cluster != c {
			continue
		}
		locations[x.id] = Location{Name: x.name}
		if x.deleted {
			locations[x.id] = Location{Deleted: true}
		} else if x.origin != nil {
			ch.Origins[x.name] = x.origin.source
		} else {
			ch.Origins[x.name] = ""
		}
	}
	changed := ch.relocate(c.id, locations, ch.Now)
	return ch, changed
}

// meanings returns the media that a name may stand for in a cluster.
func (m *model) meanings(c *modelCluster, name string) (all []*modelMedium) {
	local := c.live[name]
	if local != nil && local.copied > 0 {
		return []*modelMedium{local}
	}
	for _, x := range m.media {
		if slices.ContainsFunc(m.copiesOf(x), func(c Copy) bool { return x.name == name || c.Meta.Name == name }) {
			all = append(all, x)
		}
	}
	if local != nil && slices.Contains(all, local.origin) {
		all = filter(all, func(x *modelMedium) bool { return x.cluster == c || x.cluster == local.origin.cluster })
	}
	usesStore := slices.ContainsFunc(m.copies, func(stored Copy) bool { return m.media[stored.Medium].cluster == c })
	unrelated := func(x *modelMedium) bool {
		return x.cluster != c && (local.origin == nil || x.cluster != local.origin.cluster)
	}
	if local != nil && usesStore && slices.ContainsFunc(all, unrelated) {
		all = append(all, local)
	}
	return filter(all, func(x *modelMedium) bool {
		holder := x.cluster.live[name]
		return holder == x || !slices.Contains(all, holder)
	})
}

// checkName returns the medium that a restore by name takes, or nil.
func (m *model) checkName(c *modelCluster, name string) *modelMedium {
	ch, _ := m.view(c)
	got, _, err := ch.One(name)
	want := m.meanings(c, name)
	if len(want) == 0 && errors.Is(err, atoll.ErrNotExist) || len(want) > 1 && errors.Is(err, atoll.ErrInvalid) {
		return nil
	}
	if err != nil || len(want) != 1 || got.Medium != want[0].source || got.Location.Name != name {
		m.Fatalf("%q has %d meanings, and gives %s of %s: %v", name, len(want), got.Label(), got.Medium, err)
	}
	if x := want[0]; x.name == name && got.Meta.Version != x.copied {
		m.Fatalf("%q gives %s, want version %d", name, got.Label(), x.copied)
	}
	return want[0]
}

// checkAll checks that every medium is restored or named, and that exactly the live ones are missed.
func (m *model) checkAll(c *modelCluster) {
	ch, _ := m.view(c)
	var from *modelCluster
	if pick := m.clusters[m.random.IntN(3)]; m.random.IntN(2) == 0 {
		if list, err := ch.From(pick.id[:minIDPrefix]); err == nil {
			ch.Listing, from = list, pick
		}
	}
	p, err := ch.All()
	if (err != nil) != (len(m.copies) == 0) {
		m.Fatalf("%d copies: %v", len(m.copies), err)
	}
	restored, names := map[*modelMedium]bool{}, map[string]bool{}
	for _, got := range p.Copies {
		x := m.media[got.Medium]
		if got.Meta.Version != x.copied || got.Location.Name != x.name || names[x.name] || from != nil && x.cluster != from {
			m.Fatalf("%s is restored as %q; the medium is %+v", got.Label(), got.Location.Name, x)
		}
		restored[x], names[x.name] = true, true
	}
	missing, notes := fmt.Sprint(p.Missing), fmt.Sprint(p.Notes)
	for _, x := range m.media {
		if x.copied == 0 || restored[x] || from != nil && x.cluster != from {
			continue
		}
		local, report := c.live[x.name], missing
		if x.deleted || local != nil && (local == x || local.origin == x) {
			report = notes
		} else if from != nil && local == nil {
			m.Fatalf("%+v is not restored from its cluster: %s", x, missing)
		}
		if !strings.Contains(report, x.id.String()[:minIDPrefix]) {
			m.Fatalf("%+v is not accounted for; missing %s, notes %s", x, missing, notes)
		}
	}
}

// checkSource checks that any copy can be named, and that its time finds it if the clocks were right.
func (m *model) checkSource(c *modelCluster) {
	if len(m.copies) == 0 {
		return
	}
	ch, _ := m.view(c)
	want := m.copies[m.random.IntN(len(m.copies))]
	spec := want.Medium + "@" + want.Version
	if !m.jumps {
		spec, ch.At = want.Medium, want.Time
	}
	if got, _, err := ch.One(spec); err != nil || got.Medium != want.Medium || got.Version != want.Version {
		m.Fatalf("%s at %v gives %s, want %s: %v", spec, ch.At, got.Label(), want.Label(), err)
	}
}
