package resp

import (
	"math"
	"slices"
)

// A place is the score of its member: longitude and latitude are halved 26 times, and the
// bits that say which half it is in follow one another in turns, from the longitude's first.
// So a cell, of which only the first steps are known, is a range of scores.

const (
	geoSteps  = 26
	geoMaxLat = 85.05112878
	geoRadius = 6372797.560856 // of the Earth, in metres
	geoHalf   = 20037726.37    // metres from the middle of a map to its edge
)

// geoPoint is a longitude and a latitude.
type geoPoint struct{ lon, lat float64 }

// geoCell is a part of a map of two to the power of step columns and lines.
type geoCell struct {
	x, y uint64
	step int
}

// cellOf returns the cell of a point on a map that reaches up to a latitude.
func cellOf(p geoPoint, step int, maxLat float64) geoCell {
	n := float64(uint64(1) << step)
	return geoCell{uint64((p.lon + 180) / 360 * n), uint64((p.lat + maxLat) / (2 * maxLat) * n), step}
}

// bits returns the cell's bits in turns.
func (c geoCell) bits() (b uint64) {
	for i := range c.step + 1 { // at the edge of the map it is one more
		b |= c.y>>i&1<<(2*i) | c.x>>i&1<<(2*i+1)
	}
	return b
}

// scores returns the lowest score in a cell and the one behind its highest.
func (c geoCell) scores() (from, to uint64) {
	b, shift := c.bits(), 2*(geoSteps-c.step)
	return b << shift, (b + 1) << shift
}

// ends returns the corners of a cell.
func (c geoCell) ends() (low, high geoPoint) {
	n := float64(uint64(1) << c.step)
	at := func(x, y uint64) geoPoint {
		return geoPoint{-180 + float64(x)/n*360, -geoMaxLat + float64(y)/n*(2*geoMaxLat)}
	}
	return at(c.x, c.y), at(c.x+1, c.y+1)
}

// beside returns a neighbour, round the Earth if need be.
func (c geoCell) beside(dx, dy int) geoCell {
	mask := uint64(1)<<c.step - 1
	return geoCell{(c.x + uint64(dx)) & mask, (c.y + uint64(dy)) & mask, c.step}
}

// pointOf returns the middle of a score's cell.
func pointOf(score uint64) geoPoint {
	c := geoCell{step: geoSteps}
	for i := range 32 {
		c.y |= score >> (2 * i) & 1 << i
		c.x |= score >> (2*i + 1) & 1 << i
	}
	low, high := c.ends()
	return geoPoint{min(max((low.lon+high.lon)/2, -180), 180), min(max((low.lat+high.lat)/2, -geoMaxLat), geoMaxLat)}
}

func radians(degrees float64) float64 { return degrees * (math.Pi / 180) }

// metres returns how far two points are from each other.
func metres(a, b geoPoint) float64 {
	v := math.Sin((radians(b.lon) - radians(a.lon)) / 2)
	if v == 0 {
		return geoRadius * math.Abs(radians(b.lat)-radians(a.lat))
	}
	u := math.Sin((radians(b.lat) - radians(a.lat)) / 2)
	return 2 * geoRadius * math.Asin(math.Sqrt(u*u+math.Cos(radians(a.lat))*math.Cos(radians(b.lat))*v*v))
}

// geoShape is a circle, or a box if it has a width or height, round a point.
type geoShape struct {
	at            geoPoint
	box           bool
	radius        float64 // in metres, all three
	width, height float64
}

// has reports whether a point lies in the shape, and how far from the middle.
func (s *geoShape) has(p geoPoint) (far float64, in bool) {
	if s.box && (geoRadius*math.Abs(radians(s.at.lat)-radians(p.lat)) > s.height/2 || metres(p, geoPoint{s.at.lon, p.lat}) > s.width/2) {
		return 0, false
	}
	far = metres(s.at, p)
	return far, s.box || far <= s.radius
}

// ends returns the lowest and highest longitude and latitude of the shape.
func (s *geoShape) ends() (low, high geoPoint) {
	width, height := s.radius, s.radius
	if s.box {
		width, height = s.width/2, s.height/2
	}
	lat := height / geoRadius * (180 / math.Pi)
	narrow := s.at.lat + lat // where degrees of longitude are short
	if s.at.lat < 0 {
		narrow = s.at.lat - lat
	}
	lon := width / geoRadius / math.Cos(radians(narrow)) * (180 / math.Pi)
	return geoPoint{s.at.lon - lon, s.at.lat - lat}, geoPoint{s.at.lon + lon, s.at.lat + lat}
}

// step returns how small cells may be for nine to cover the shape, about.
func (s *geoShape) step() int {
	reach := s.radius
	if s.box {
		reach = math.Hypot(s.width/2, s.height/2)
	}
	if reach == 0 {
		return geoSteps
	}
	step := -1
	for ; reach < geoHalf; reach *= 2 {
		step++
	}
	for _, lat := range []float64{66, 80} { // cells are narrow there
		if math.Abs(s.at.lat) > lat {
			step--
		}
	}
	return min(max(step, 1), geoSteps)
}

// cells returns those that cover the shape, the one in the middle first.
func (s *geoShape) cells() []geoCell {
	low, high := s.ends()
	mid := cellOf(s.at, s.step(), geoMaxLat)
	_, north := mid.beside(0, 1).ends()
	south, _ := mid.beside(0, -1).ends()
	_, east := mid.beside(1, 0).ends()
	west, _ := mid.beside(-1, 0).ends()
	if mid.step > 1 && (north.lat < high.lat || south.lat > low.lat || east.lon < high.lon || west.lon > low.lon) {
		mid = cellOf(s.at, mid.step-1, geoMaxLat)
	}
	from, to := mid.ends()
	list := []geoCell{mid}
	for _, d := range [][2]int{{0, 1}, {0, -1}, {1, 0}, {-1, 0}, {1, 1}, {-1, 1}, {1, -1}, {-1, -1}} {
		if mid.step >= 2 && (d[1] < 0 && from.lat < low.lat || d[1] > 0 && to.lat > high.lat || d[0] < 0 && from.lon < low.lon || d[0] > 0 && to.lon > high.lon) {
			continue // the shape does not reach there
		}
		if c := mid.beside(d[0], d[1]); !slices.Contains(list, c) { // in large cells they are the same
			list = append(list, c)
		}
	}
	return list
}
