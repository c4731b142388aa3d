package resp

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
)

func geoCommands() []commandRow {
	return []commandRow{
		{"geoadd", -5, write, 1, 1, 1, (*conn).geoadd},
		{"geopos", -2, read, 1, 1, 1, (*conn).geopos},
		{"geohash", -2, read, 1, 1, 1, (*conn).geohash},
		{"geodist", -4, read, 1, 1, 1, (*conn).geodist},
		{"geosearch", -7, read, 1, 1, 1, (*conn).geosearch},
		{"geosearchstore", -8, write, 1, 2, 1, (*conn).geosearch},
		{"georadius", -6, write, 1, 1, 1, (*conn).geosearch},
		{"georadius_ro", -6, read, 1, 1, 1, (*conn).geosearch},
		{"georadiusbymember", -5, write, 1, 1, 1, (*conn).geosearch},
		{"georadiusbymember_ro", -5, read, 1, 1, 1, (*conn).geosearch},
	}
}

// geoScore makes a score of a place's number, and geoNumber the other way round.
func (c *conn) geoScore(n uint64) db.Score {
	if c.db.DB.Split() {
		return db.IntScore(int64(n))
	}
	return db.FloatScore(float64(n))
}

func (c *conn) geoNumber(s db.Score) uint64 {
	if c.db.DB.Split() {
		return uint64(s.Int())
	}
	return uint64(int64(s.Float()))
}

// place returns where a member is, if there is one.
func (c *conn) place(tx *db.Tx, key, member []byte) (geoPoint, bool) {
	s, ok, err := tx.ZScore(key, member)
	return pointOf(c.geoNumber(s)), ok && err == nil
}

// point reads a longitude and a latitude, or answers with an error.
func (c *conn) point(a [][]byte) (p geoPoint, ok bool) {
	if p.lon, ok = c.float(a[0]); !ok {
		return p, false
	}
	if p.lat, ok = c.float(a[1]); !ok {
		return p, false
	}
	if math.Abs(p.lon) > 180 || math.Abs(p.lat) > geoMaxLat {
		c.fail("ERR invalid longitude,latitude pair " + strings.NewReplacer("+Inf", "inf", "Inf", "inf").Replace(fmt.Sprintf("%f,%f", p.lon, p.lat)))
		return p, false
	}
	return p, true
}

// geoUnit reads a unit in metres, or answers with an error.
func (c *conn) geoUnit(a []byte) (float64, bool) {
	for name, metres := range map[string]float64{"m": 1, "km": 1000, "ft": 0.3048, "mi": 1609.34} {
		if is(a, name) {
			return metres, true
		}
	}
	c.fail("ERR unsupported unit provided. please use M, KM, FT, MI")
	return 0, false
}

func (c *conn) geoadd(tx *db.Tx, a [][]byte) {
	i := 2
	var fresh, old bool
	for ; i < len(a); i++ {
		nx, xx := is(a[i], "nx"), is(a[i], "xx")
		if fresh, old = fresh || nx, old || xx; !nx && !xx && !is(a[i], "ch") {
			break
		}
	}
	if (len(a)-i)%3 != 0 || fresh && old {
		c.fail(msgSyntax)
		return
	}
	z := slices.Clone(a[:i])
	for ; i < len(a); i += 3 {
		p, ok := c.point(a[i:])
		if !ok {
			return
		}
		z = append(z, strconv.AppendUint(nil, cellOf(p, geoSteps, geoMaxLat).bits(), 10), a[i+2])
	}
	c.zadd(tx, z)
}

// coordinate answers with a number without an exponent.
func (c *conn) coordinate(f float64) {
	text := trimZeros(strconv.FormatFloat(f, 'f', 17, 64))
	if c.proto == 3 {
		c.out = append(append(append(c.out, ','), text...), '\r', '\n')
		return
	}
	c.text(text)
}

// distance answers with a number of four places.
func (c *conn) distance(f float64) {
	c.text(strconv.FormatFloat(math.RoundToEven(f*1e4)/1e4, 'f', 4, 64))
}

// places answers for every member with fn, or with none for those that are not there.
func (c *conn) places(tx *db.Tx, a [][]byte, none func(), fn func(geoPoint)) {
	if _, err := tx.Len(db.ZSet, a[1]); err != nil {
		c.err(err)
		return
	}
	c.array(len(a) - 2)
	for _, m := range a[2:] {
		if p, ok := c.place(tx, a[1], m); ok {
			fn(p)
		} else {
			none()
		}
	}
}

func (c *conn) geopos(tx *db.Tx, a [][]byte) {
	c.places(tx, a, c.nullArray, func(p geoPoint) {
		c.array(2)
		c.coordinate(p.lon)
		c.coordinate(p.lat)
	})
}

func (c *conn) geohash(tx *db.Tx, a [][]byte) {
	const digits = "0123456789bcdefghjkmnpqrstuvwxyz"
	c.places(tx, a, c.null, func(p geoPoint) {
		b := cellOf(p, geoSteps, 90).bits() // as others do it, from pole to pole
		text := []byte("00000000000")
		for i := range 10 {
			text[i] = digits[b>>(47-5*i)&31]
		}
		c.bulk(text)
	})
}

func (c *conn) geodist(tx *db.Tx, a [][]byte) {
	unit := 1.0
	switch len(a) {
	case 4:
	case 5:
		var ok bool
		if unit, ok = c.geoUnit(a[4]); !ok {
			return
		}
	default:
		c.fail(msgSyntax)
		return
	}
	if _, err := tx.Len(db.ZSet, a[1]); err != nil {
		c.err(err)
		return
	}
	p, ok1 := c.place(tx, a[1], a[2])
	q, ok2 := c.place(tx, a[1], a[3])
	if !ok1 || !ok2 {
		c.null()
		return
	}
	c.distance(metres(p, q) / unit)
}

// geoQuery is what GEOSEARCH and the older commands look for.
type geoQuery struct {
	name, key        []byte
	there            bool // the key is
	shape            geoShape
	from, by         string // the options that gave the middle and the shape
	unit             float64
	order            int // 1 from the nearest on, -1 from the farthest
	count            int64
	any              bool
	dist, hash, cord bool   // wanted in the reply
	store            []byte // where the result goes, nil for the client
	storeDist        bool
}

// geoFound is a member with its place.
type geoFound struct {
	pair
	at  geoPoint
	far float64
}

func (c *conn) geosearch(tx *db.Tx, a [][]byte) {
	q, ok := c.geoQuery(tx, a)
	if !ok {
		return
	}
	var list []geoFound
	if q.there {
		list = c.findPlaces(tx, q)
	}
	if q.store != nil {
		pairs := make([]pair, len(list))
		for i, f := range list {
			pairs[i] = f.pair
			if q.storeDist && c.db.DB.Split() {
				pairs[i].score = db.IntScore(int64(math.Round(f.far / q.unit)))
			} else if q.storeDist {
				pairs[i].score = db.FloatScore(f.far / q.unit)
			}
		}
		c.storePairs(tx, q.store, pairs)
		return
	}
	parts := 1
	for _, wanted := range []bool{q.dist, q.hash, q.cord} {
		if wanted {
			parts++
		}
	}
	c.array(len(list))
	for _, f := range list {
		if parts > 1 {
			c.array(parts)
		}
		c.bulk(f.member)
		if q.dist {
			c.distance(f.far / q.unit)
		}
		if q.hash {
			c.int(int64(c.geoNumber(f.score)))
		}
		if q.cord {
			c.array(2)
			c.coordinate(f.at.lon)
			c.coordinate(f.at.lat)
		}
	}
}

// findPlaces returns what lies in the shape, in order.
func (c *conn) findPlaces(tx *db.Tx, q *geoQuery) (list []geoFound) {
	full := func() bool { return q.any && int64(len(list)) >= q.count }
	for _, cell := range q.shape.cells() {
		if full() {
			break
		}
		from, to := cell.scores()
		_ = tx.ZScores(q.key, c.geoScore(from), c.geoScore(to)-1, false, func(m []byte, s db.Score) bool {
			p := pointOf(c.geoNumber(s))
			if far, in := q.shape.has(p); in {
				tx.Hold(len(m))
				list = append(list, geoFound{pair{m, s}, p, far})
			}
			return !full()
		})
	}
	if q.order != 0 {
		tx.Compute(len(list), func() {
			slices.SortStableFunc(list, func(a, b geoFound) int { return q.order * cmp.Compare(a.far, b.far) })
		})
	}
	if q.count > 0 {
		list = list[:min(int64(len(list)), q.count)]
	}
	return list
}

// geoQuery reads the arguments of any of the commands, or answers with an error.
func (c *conn) geoQuery(tx *db.Tx, a [][]byte) (*geoQuery, bool) {
	name := c.nameOf(a)
	q := &geoQuery{name: a[0], key: a[1], unit: 1}
	search := name == "geosearch" || name == "geosearchstore"
	rest := a[2:]
	if name == "geosearchstore" {
		q.key, q.store, rest = a[2], a[1], a[3:]
	}
	n, err := tx.Len(db.ZSet, q.key)
	if err != nil {
		c.err(err)
		return nil, false
	}
	q.there = n > 0
	switch {
	case search:
	case name == "georadius" || name == "georadius_ro":
		if !c.geoFrom(tx, q, "fromlonlat", rest) || !c.geoBy(q, "byradius", rest[2:]) {
			return nil, false
		}
		rest = rest[4:]
	default:
		if q.there && (!c.geoFrom(tx, q, "frommember", rest) || !c.geoBy(q, "byradius", rest[1:])) {
			return nil, false
		}
		rest = rest[3:]
	}
	for len(rest) > 0 {
		used, ok := c.geoOption(tx, q, name, search, rest)
		if !ok {
			return nil, false
		}
		rest = rest[used:]
	}
	return q, c.geoAgrees(q, name, search)
}

// geoOption reads one option and tells of how many arguments it was.
func (c *conn) geoOption(tx *db.Tx, q *geoQuery, name string, search bool, a [][]byte) (used int, ok bool) {
	option := func(word string, args int) bool { return is(a[0], word) && len(a) > args }
	switch {
	case option("withdist", 0):
		q.dist = true
	case option("withhash", 0):
		q.hash = true
	case option("withcoord", 0):
		q.cord = true
	case option("any", 0):
		q.any = true
	case option("asc", 0):
		q.order = 1
	case option("desc", 0):
		q.order = -1
	case option("count", 1):
		if q.count, ok = c.integer(a[1]); ok && q.count <= 0 {
			c.fail("ERR COUNT must be > 0")
			ok = false
		}
		return 2, ok
	case option("storedist", 0) && name == "geosearchstore":
		q.storeDist = true
	case (option("store", 1) || option("storedist", 1)) && (name == "georadius" || name == "georadiusbymember"):
		q.store, q.storeDist = a[1], len(a[0]) > 5
		return 2, true
	case option("frommember", 1) && search && q.from != "fromlonlat":
		return 2, c.geoFrom(tx, q, "frommember", a[1:])
	case option("fromlonlat", 2) && search && q.from != "frommember":
		return 3, c.geoFrom(tx, q, "fromlonlat", a[1:])
	case option("byradius", 2) && search && q.by != "bybox":
		return 3, c.geoBy(q, "byradius", a[1:])
	case option("bybox", 3) && search && q.by != "byradius":
		return 4, c.geoBy(q, "bybox", a[1:])
	default:
		c.fail(msgSyntax)
		return 0, false
	}
	return 1, true
}

// geoFrom reads where the middle is.
func (c *conn) geoFrom(tx *db.Tx, q *geoQuery, how string, a [][]byte) (ok bool) {
	q.from = how
	if how == "fromlonlat" {
		q.shape.at, ok = c.point(a)
		return ok
	}
	if q.shape.at, ok = c.place(tx, q.key, a[0]); !ok && q.there {
		c.fail("ERR could not decode requested zset member")
		return false
	}
	return true
}

// geoBy reads how far the shape reaches.
func (c *conn) geoBy(q *geoQuery, how string, a [][]byte) (ok bool) {
	q.by, q.shape.box = how, how == "bybox"
	sizes := []*float64{&q.shape.radius}
	names := []string{"radius"}
	if q.shape.box {
		sizes, names = []*float64{&q.shape.width, &q.shape.height}, []string{"width", "height"}
	}
	for i, size := range sizes {
		if *size, ok = parseFloat(a[i]); !ok {
			c.fail("ERR need numeric " + names[i])
			return false
		}
	}
	switch {
	case !q.shape.box && q.shape.radius < 0:
		c.fail("ERR radius cannot be negative")
		return false
	case q.shape.box && (q.shape.width < 0 || q.shape.height < 0):
		c.fail("ERR height or width cannot be negative")
		return false
	}
	if q.unit, ok = c.geoUnit(a[len(sizes)]); !ok {
		return false
	}
	for _, size := range sizes {
		*size *= q.unit
	}
	return true
}

// geoAgrees looks whether options go together.
func (c *conn) geoAgrees(q *geoQuery, name string, search bool) bool {
	switch {
	case q.store != nil && (q.dist || q.hash || q.cord) && search:
		c.fail("ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
	case q.store != nil && (q.dist || q.hash || q.cord):
		c.fail("ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
	case search && q.from == "":
		c.fail("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + string(q.name))
	case search && q.by == "":
		c.fail("ERR exactly one of BYRADIUS and BYBOX can be specified for " + string(q.name))
	case q.any && q.count == 0:
		c.fail("ERR the ANY argument requires COUNT argument")
	default:
		if q.count > 0 && q.order == 0 && !q.any {
			q.order = 1
		}
		return true
	}
	return false
}
