package db

import (
	"math"
)

// Score is the score of a member of a sorted set, in a form that sorts as the
// numbers do: of floats in a unified database, of 64-bit integers in a split one.
type Score uint64

// FloatScore makes a score of a float, for unified databases. It must be a number.
func FloatScore(f float64) Score {
	u := math.Float64bits(f + 0) // no negative zero
	if f == 0 {
		u = 0
	}
	if u>>63 != 0 {
		return Score(^u)
	}
	return Score(u | 1<<63)
}

// IntScore makes a score of an integer, for split databases.
func IntScore(i int64) Score { return Score(uint64(i) ^ 1<<63) }

// Float returns what FloatScore was given.
func (s Score) Float() float64 {
	if s>>63 != 0 {
		return math.Float64frombits(uint64(s) &^ (1 << 63))
	}
	return math.Float64frombits(^uint64(s))
}

// Int returns what IntScore was given.
func (s Score) Int() int64 { return int64(uint64(s) ^ 1<<63) }

// addScores returns a+b, of which it says whether it exists.
func (db *DB) addScores(a, b Score) (Score, error) {
	if db.split {
		i, ok := addInts(a.Int(), b.Int())
		if !ok {
			return 0, ErrOverflow
		}
		return IntScore(i), nil
	}
	f := a.Float() + b.Float()
	if math.IsNaN(f) {
		return 0, ErrOverflow
	}
	return FloatScore(f), nil
}

func addInts(a, b int64) (int64, bool) {
	c := a + b
	return c, (c > a) == (b > 0)
}
