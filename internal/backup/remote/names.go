package remote

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	storeMarker  = "atoll-remote"
	refsPrefix   = "refs/"
	indexPrefix  = "index/"
	packsPrefix  = "packs/"
	damagePrefix = "damaged/"
	labelsPrefix = "labels/"
	leasesPrefix = "leases/"
	// afterAll sorts after every character of a name.
	afterAll = "~"
)

// mediumDir stands for a medium in names.
type mediumDir string

const mediumDirLength = 24

func (m mediumDir) valid() bool {
	return len(m) == mediumDirLength && strings.Trim(string(m), "0123456789abcdef") == ""
}

func (m mediumDir) under(prefix string) string { return prefix + string(m) + "/" }

// hexFields parses numbers between separators. Callers compare the name that they format from the
// result with the input, which validates widths and separators.
func hexFields(s string) []uint64 {
	var numbers []uint64
	for _, field := range strings.FieldsFunc(s, func(r rune) bool { return r == '/' || r == '-' }) {
		n, err := strconv.ParseUint(field, 16, 64)
		if err != nil {
			return nil
		}
		numbers = append(numbers, n)
	}
	return numbers
}

// newSession returns a random number that is neither a hole's session nor that of unsent pages.
func newSession() uint64 { return 1 + rand.Uint64N(unsentSession-1) }

// copyID names an attempt at a copy, and the copy if it completes.
type copyID struct {
	medium            mediumDir
	sequence, session uint64
}

func (id copyID) String() string { return string(id.medium) + "-" + id.withinMedium() }

func (id copyID) withinMedium() string { return fmt.Sprintf("%010x-%016x", id.sequence, id.session) }

func parseCopyID(s string) (copyID, error) {
	medium, rest, _ := strings.Cut(s, "-")
	if f := hexFields(rest); len(f) == 2 {
		if id := (copyID{mediumDir(medium), f[0], f[1]}); id.medium.valid() && id.sequence < 1<<39 && id.String() == s {
			return id, nil
		}
	}
	return copyID{}, fmt.Errorf("%.80q is not the ID of a copy: %w", s, atoll.ErrInvalid)
}

// stage is how far a copy has come. Later stages sort later (rule 3).
type stage string

const (
	stageBegun  stage = "begun"
	stageCommit stage = "commit"
	stageCopy   stage = "copy"
)

func (id copyID) name(s stage) string {
	return id.medium.under(refsPrefix) + id.withinMedium() + "." + string(s)
}

// ref is a listed reference.
type ref struct {
	objstore.Object
	id    copyID
	stage stage
}

func parseRef(o objstore.Object) (ref, bool) {
	text, suffix, _ := strings.Cut(strings.TrimPrefix(o.Name, refsPrefix), ".")
	id, err := parseCopyID(strings.Replace(text, "/", "-", 1))
	s := stage(suffix)
	knownStage := s == stageBegun || s == stageCommit || s == stageCopy
	return ref{o, id, s}, err == nil && id.name(s) == o.Name && knownStage
}

// runID names an index run.
type runID struct {
	Session uint64 `json:"session,string"`
	Number  uint8  `json:"number"`
}

func (id runID) String() string { return fmt.Sprintf("%016x-%02x", id.Session, id.Number) }

func (m mediumDir) blockName(id runID, block uint32) string {
	return fmt.Sprintf("%s%v/%08x", m.under(indexPrefix), id, block)
}

func (m mediumDir) parseBlock(name string) (runID, bool) {
	f := hexFields(strings.TrimPrefix(name, m.under(indexPrefix)))
	if len(f) != 3 {
		return runID{}, false
	}
	id := runID{f[0], uint8(f[1])}
	return id, m.blockName(id, uint32(f[2])) == name
}

// packID names a pack in all its generations.
type packID struct {
	session uint64
	number  uint32
}

func (id packID) compare(other packID) int {
	return cmp.Or(cmp.Compare(id.session, other.session), cmp.Compare(id.number, other.number))
}

func (m mediumDir) sessionPrefix(session uint64) string {
	return fmt.Sprintf("%s%016x/", m.under(packsPrefix), session)
}

// packName returns the name of a pack's first generation, with which the others' begin.
func (m mediumDir) packName(id packID) string {
	return fmt.Sprintf("%s%06x/%02x", m.sessionPrefix(id.session), id.number>>8, id.number&0xff)
}

func (m mediumDir) generationName(id packID, dropped uint16, size uint32, random uint64) string {
	return fmt.Sprintf("%s-%04x-%08x-%016x", m.packName(id), dropped, size, random)
}

// generation is a listed object of a pack.
type generation struct {
	objstore.Object
	id      packID
	dropped uint16 // dropped is 0 in the first generation.
	size    uint32 // size is the expected Size, or 0 in the first generation.
}

func (m mediumDir) parseGeneration(o objstore.Object) (generation, bool) {
	f := hexFields(strings.TrimPrefix(o.Name, m.under(packsPrefix)))
	if len(f) != 3 && len(f) != 6 {
		return generation{}, false
	}
	g := generation{Object: o, id: packID{f[0], uint32(f[1]<<8 | f[2])}}
	if len(f) == 3 {
		return g, m.packName(g.id) == o.Name
	}
	g.dropped, g.size = uint16(f[3]), uint32(f[4])
	return g, g.dropped > 0 && m.generationName(g.id, g.dropped, g.size, f[5]) == o.Name
}

// whole reports whether the object has the size that it was written with.
func (g generation) whole(p packRef) bool { return g.Size == int64(cmp.Or(g.size, p.size)) }

func (m mediumDir) packDamage(id packID) string {
	return fmt.Sprintf("%spack-%016x-%08x", m.under(damagePrefix), id.session, id.number)
}

func (m mediumDir) runDamage(id runID) string { return m.under(damagePrefix) + "run-" + id.String() }

func (id copyID) damage() string { return id.medium.under(damagePrefix) + "copy-" + id.withinMedium() }
