package service

import (
	"strings"
	"testing"
)

// A memo must be valid UTF-8, so a long name is cut between characters.
func TestShortenKeepsCharacters(t *testing.T) {
	if got, want := shorten(strings.Repeat("弥", 80)), strings.Repeat("弥", 66)+"…"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
