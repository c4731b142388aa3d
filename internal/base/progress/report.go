package progress

import (
	"cmp"
	"fmt"
	"net/url"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Unit is what a step counts, as a plural noun.
type Unit string

// These constants are the units.
const (
	Bytes    Unit = "bytes"
	MapPages Unit = "map pages"
	Records  Unit = "records"
	Segments Unit = "segments"
	Replicas Unit = "replicas"
	Files    Unit = "files"
	Media    Unit = "media"
)

// These limits keep a report small enough for an HTTP header.
const (
	maxProblems     = 3
	maxProblemBytes = 300
)

// Report says how far some work has got.
type Report struct {
	Step        string // Step completes "while …". Without one, the work is reading.
	Unit        Unit
	Done, Total int64
	Problems    []string
}

// String describes the position, as in "verifying replicas: 3 of 40 segments". It is empty for the zero Report.
func (r Report) String() string {
	if r.Unit == "" {
		return r.Step
	}
	format, unit := func(n int64) string { return strconv.FormatInt(n, 10) }, " "+string(r.Unit)
	if r.Unit == Bytes {
		format, unit = atoll.HumanSize, ""
	}
	count := format(r.Done)
	if r.Total > 0 {
		count += " of " + format(max(r.Total, r.Done))
	}
	return fmt.Sprintf("%s: %s%s", cmp.Or(r.Step, "reading"), count, unit)
}

// Encode returns the report in the form of a URL's query.
func (r Report) Encode() string {
	return url.Values{
		"step": {r.Step}, "unit": {string(r.Unit)}, "problem": r.Problems,
		"done": {strconv.FormatInt(r.Done, 10)}, "total": {strconv.FormatInt(r.Total, 10)},
	}.Encode()
}

// Parse is the inverse of Encode. A malformed field stays empty.
func Parse(text string) Report {
	fields, _ := url.ParseQuery(text)
	r := Report{Step: fields.Get("step"), Unit: Unit(fields.Get("unit")), Problems: fields["problem"]}
	r.Done, _ = strconv.ParseInt(fields.Get("done"), 10, 64)
	r.Total, _ = strconv.ParseInt(fields.Get("total"), 10, 64)
	return r
}
