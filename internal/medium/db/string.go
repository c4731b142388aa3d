package db

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// Get returns the value of a string; nil if there is none.
func (tx *Tx) Get(key []byte) (Value, error) {
	r, err := tx.get(String, key)
	if err != nil {
		return nil, err
	}
	return tx.value(r.row), nil
}

// Look is Get for those who use the value at once: it is valid until the next call.
func (tx *Tx) Look(key []byte) (Value, error) {
	if v, ok := tx.Glance(key); ok {
		return v, nil
	}
	return tx.Get(key)
}

// Glance is Look where that is cheap: for missing keys and short strings that do not expire,
// outside of transactions. Of all else it reports false.
func (tx *Tx) Glance(key []byte) (Value, bool) {
	if tx.txn != nil {
		return nil, false
	}
	tx.key = append(append(tx.key[:0], prefixRow, tx.space(String)), key...)
	if r := tx.cached(tx.key); r != nil {
		if r.row.kind == String && r.row.expire == 0 && !r.row.long() {
			return r.row.val, true
		}
	} else if val := tx.fetch(tx.key); val == nil {
		return nil, true
	} else if Kind(val[0]) == String { // and does not expire
		if _, n := binary.Uvarint(val[1:]); n > 0 && len(val) > 1+n && val[1+n]&inPieces == 0 {
			return val[1+n:], true
		}
	}
	return nil, false
}

// Set makes key a string with this value, which the database keeps, whatever it
// was. Its expiry ends, unless keep is set.
func (tx *Tx) Set(key []byte, v Value, keep bool) {
	r := tx.findRow(tx.space(String), key, false)
	w := r.row
	expire := w.expire
	if w.kind != String {
		tx.drop(r)
		tx.begin(r, String)
	}
	tx.setValue(r, v)
	w.expire = 0
	if keep {
		w.expire = expire
	}
	tx.changed(r, '$', "set")
}

// Change gives a string another value and keeps all else; a missing one begins.
// The event is what the feeds are told.
func (tx *Tx) Change(key []byte, v Value, event string) error {
	r, err := tx.get(String, key)
	if err != nil {
		return err
	}
	tx.begin(r, String)
	tx.setValue(r, v)
	tx.changed(r, '$', event)
	return nil
}

// IncrBy adds to an integer, 0 if there is none, and returns the sum.
func (tx *Tx) IncrBy(key []byte, delta int64) (int64, error) {
	v, err := tx.Get(key)
	if err != nil {
		return 0, err
	}
	sum, err := addToValue(v, delta)
	if err != nil {
		return 0, err
	}
	return sum, tx.Change(key, sameType(v, IntValue(sum)), "incrby")
}

// IncrByFloat adds to a number, 0 if there is none, and returns the sum's text.
func (tx *Tx) IncrByFloat(key []byte, delta string) ([]byte, error) {
	v, err := tx.Get(key)
	if err != nil {
		return nil, err
	}
	sum, err := addFloats(v, delta)
	if err != nil {
		return nil, err
	}
	return sum[1:], tx.Change(key, sum, "incrbyfloat")
}

// sameType keeps numbers plain bytes for those who write them as such.
func sameType(old, sum Value) Value {
	if old == nil || old.Tag() != Int {
		sum[0] = byte(Bytes)
	}
	return sum
}

func addToValue(v Value, delta int64) (int64, error) {
	var have int64
	if v != nil {
		var ok bool
		if have, ok = ParseInt(v.Text()); !ok {
			return 0, ErrNotInteger
		}
	}
	sum, ok := addInts(have, delta)
	if delta != 0 && !ok {
		return 0, ErrOverflow
	}
	return sum, nil
}

// ParseInt reads an integer in the one form that it has when written: no sign of
// plus, no zeros in front, no spaces.
func ParseInt(text []byte) (int64, bool) {
	n := len(text)
	if n == 0 || n > 20 {
		return 0, false
	}
	digits, neg := text, text[0] == '-'
	if neg {
		digits = text[1:]
	}
	if len(digits) == 0 || digits[0] == '0' && n > 1 {
		return 0, false
	}
	var u uint64
	for _, c := range digits {
		if c < '0' || c > '9' {
			return 0, false
		}
		d := uint64(c - '0')
		if u > (math.MaxUint64-d)/10 {
			return 0, false
		}
		u = u*10 + d
	}
	switch {
	case !neg:
		return int64(u), u <= math.MaxInt64
	case u <= 1<<63:
		return -int64(u), true
	}
	return 0, false
}

// addFloats adds as Redis does, with more digits than a float64 has and 17 places.
func addFloats(v Value, delta string) (Value, error) {
	have := "0"
	if v != nil {
		have = string(v.Text())
	}
	a, d := parseBig(have), parseBig(delta)
	if a == nil || d == nil {
		return nil, ErrNotFloat
	}
	if a.IsInf() && d.IsInf() && a.Signbit() != d.Signbit() {
		return nil, ErrOverflow
	}
	sum := new(big.Float).SetPrec(64).Add(a, d)
	if sum.IsInf() {
		return nil, ErrOverflow
	}
	text := sum.Text('f', 17)
	text = string(bytes.TrimRight(bytes.TrimRight([]byte(text), "0"), "."))
	if text == "-0" || text == "" {
		text = "0"
	}
	return append(Value{byte(Bytes)}, text...), nil
}

func parseBig(s string) *big.Float {
	if s == "" || len(s) > 512 {
		return nil
	}
	base := 10
	if strings.ContainsAny(s, "xX") && !strings.Contains(s, "_") { // hexadecimal, for which C needs no exponent
		if base = 0; !strings.ContainsAny(s, "pP") {
			s += "p0"
		}
	}
	if f, err := strconv.ParseFloat(s, 64); math.IsNaN(f) || err != nil && !math.IsInf(f, 0) {
		return nil
	} else if math.IsInf(f, 0) {
		return new(big.Float).SetInf(f < 0)
	} else if f == 0 { // printing a tiny number would take hours
		return new(big.Float)
	}
	f, _, err := big.ParseFloat(s, base, 64, big.ToNearestEven)
	if err != nil {
		return nil
	}
	return f
}
