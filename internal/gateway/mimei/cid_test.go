package mimei

import (
	"bytes"
	"testing"
)

// CIDs are those that "ipfs add" gives.
func TestCID(t *testing.T) {
	for want, data := range map[string][]byte{
		"QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH": nil,
		"QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o": []byte("hello world\n"),
		"QmTaxvXcxpzzaatSEEAYr7t3knkJ6DmTVbr8MjJJWLRWpV": bytes.Repeat([]byte("a"), 256<<10+1),
		"QmTHg93hZ5r5wvJUiMVhikS6deyUknWiTuh6k9Usnmaxv7": make([]byte, 46<<20), // more than one level
	} {
		tree := &cidTree{}
		for from := 0; from < len(data); from += cidChunk {
			tree.add(0, cidNodeOf(nil, data[from:min(from+cidChunk, len(data))]))
		}
		if have := tree.name(); have != want || !isCID(have) {
			t.Errorf("%d bytes: %s, want %s", len(data), have, want)
		}
	}
}
