package atoll

import "testing"

func TestParseCopyName(t *testing.T) {
	if got, ok := ParseCopyName("a/b@3@vault"); !ok || got != (CopyName{"a/b", "3", "vault"}) {
		t.Errorf("got %+v, %v", got, ok)
	}
	for _, name := range []string{"", "a", "a@3", "a@@import", "a@3@@key", "a@3@", "@3@vault", "a@3@vault@x"} {
		if IsCopyName(name) {
			t.Errorf("%q names a copy", name)
		}
	}
}
