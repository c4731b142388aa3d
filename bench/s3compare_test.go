package main

import (
	"reflect"
	"slices"
	"testing"
)

func TestObjectGoalsAreAgainstTheFastestPeer(t *testing.T) {
	var results objectResults
	for store, rounds := range map[string][]float64{ownStore: {20, 30, 40}, "low": {10, 10, 80}, "high": {40, 40, 40}, "other": {1, 99, 99}} {
		for _, v := range rounds {
			results.add("PUT", "/s", store, v)
			results.add("page", "ms", store, v)
		}
	}
	var got table
	results.report(&got, []storeKind{{name: ownStore}, {name: "skipped", peer: true}, {name: "low", peer: true}, {name: "high", peer: true}, {name: "other"}})
	goals := slices.DeleteFunc(got.figures, func(f *figure) bool { return f.goal == goal{} })
	want := []figure{
		{what: "PUT, Atoll of high", unit: "×", goal: goal{least: 1}, values: []float64{0.5, 0.75, 1}},
		{what: "page, Atoll of low", unit: "×", goal: goal{most: 1}, values: []float64{2, 3, 0.5}},
	}
	if len(goals) != len(want) {
		t.Fatalf("got %d goals, want %d", len(goals), len(want))
	}
	for i, f := range goals {
		if !reflect.DeepEqual(*f, want[i]) {
			t.Errorf("got %+v, want %+v", *f, want[i])
		}
	}
}
