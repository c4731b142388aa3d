package s3

import "testing"

func TestPlusInACopySource(t *testing.T) {
	g := newGuarded(t)
	for key, content := range map[string]string{"a%20b": "space", "a%2Bb": "plus", "c%2Bd": "only"} {
		g.change(200, "PUT", key, content)
	}
	for source, content := range map[string]string{"a+b": "space", "a%20b": "space", "a%2Bb": "plus", "c+d": "only"} {
		g.change(200, "PUT", "copy", "", headerCopySource, "alice/"+source)
		g.want(200, content, requestOf("alice", "GET", "/alice/copy", ""))
	}
	g.want(404, "NoSuchKey", requestOf("alice", "PUT", "/alice/copy", "", headerCopySource, "alice/e+f"))
	g.want(403, "", requestOf("bob", "PUT", "/bob/copy", "", headerCopySource, "alice/c+d"))
}
