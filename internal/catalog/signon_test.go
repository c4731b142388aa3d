package catalog

import (
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// The records of single sign-on are read and written as level 8 first wrote them.
func TestGoldenSignOn(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	records := []any{
		&Overrides{Provider: &Provider{
			Set: at, Issuer: "i", ClientID: "c", CA: "ca", Label: "l", ConsoleURLs: []string{"u"}, Scopes: []string{"s"}, NameClaim: "n", GroupsClaim: "g",
			Admins: []string{"a"}, Users: []string{"u"}, Viewers: []string{"v"}, Recheck: 1, Grace: 2, LoginLife: 3, AllowNoRefresh: true,
		}},
		&User{Name: "u", Hash: "h", Strict: true, Created: at, SignOn: &SignOn{Issuer: "i", Subject: "s", Suspended: "why", Logins: []Login{{Sum: []byte{1}, Expires: at}}}},
		&SignOnCheck{UserCreated: at, RefreshToken: "r", ClientID: "c", Confirmed: at, Asked: at, Settings: at, Failure: "f"},
	}
	if got := records[1].(*User).Account(); got != "1:i s" {
		t.Errorf("the account is %q", got)
	}
	const path = "testdata/signon.jsonl"
	var written string
	for _, record := range records {
		written += string(encode("0123456789abcdef", record)) + "\n"
	}
	raw, err := os.ReadFile(path)
	if err != nil && os.Getenv("ATOLL_TEST_REWRITE") != "" {
		raw, err = []byte(written), os.WriteFile(path, []byte(written), 0o644)
	}
	if err != nil || string(raw) != written {
		t.Fatalf("writes\n%swant\n%s%v", written, raw, err)
	}
	for i, line := range strings.Fields(string(raw)) {
		got := reflect.New(reflect.TypeOf(records[i]).Elem()).Interface()
		if err := decode(KeyValue{Key: "k", Value: []byte(line)}, got); err != nil || !reflect.DeepEqual(got, records[i]) {
			t.Errorf("line %d: %+v, %v, want %+v", i+1, got, err, records[i])
		}
	}
}
