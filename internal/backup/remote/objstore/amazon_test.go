package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestHostNames(t *testing.T) {
	var asked atomic.Value
	c := mock(t, func(w http.ResponseWriter, r *http.Request) {
		asked.Store(r.Host + r.URL.Path)
		w.WriteHeader(http.StatusForbidden)
	})
	c.Proxy, c.Region = strings.TrimSuffix(c.Address, "/bucket"), "eu-west-1"
	for _, test := range []struct {
		address, want string
		virtualHost   bool
	}{
		{"s3://bucket", "bucket.s3.eu-west-1.amazonaws.com:443", false},
		{"https://s3.eu-west-1.amazonaws.com/bucket", "bucket.s3.eu-west-1.amazonaws.com:443", false},
		{"https://s3.dualstack.eu-west-1.amazonaws.com/bucket", "bucket.s3.dualstack.eu-west-1.amazonaws.com:443", false},
		{"http://store.invalid/bucket/prefix", "store.invalid/bucket/prefix/a", false},
		{"http://store.invalid/bucket/prefix", "bucket.store.invalid/prefix/a", true},
	} {
		c.Address, c.VirtualHost = test.address, test.virtualHost
		store := open(t, c)
		objstore.DialOnly(store, strings.TrimPrefix(c.Proxy, "http://"))
		asked.Store("")
		if _, _, err := store.Get(t.Context(), "a", 0, nil); asked.Load() != test.want {
			t.Errorf("%s: the proxy was asked for %q, want %s: %v", test.address, asked.Load(), test.want, err)
		}
	}
}

func TestRenewedToken(t *testing.T) {
	c := mock(t, func(w http.ResponseWriter, r *http.Request) {
		if token := r.Header.Get("X-Amz-Security-Token"); token != "third" {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, "<Error><Code>ExpiredToken</Code><Message>%s</Message></Error>", token)
			return
		}
		serveDigits(w, r)
	})
	inFile := account
	c.Credentials.SessionToken, inFile.SessionToken = "first", "second"
	c.Reload = func() (objstore.Credentials, error) { return inFile, nil }
	store := open(t, c)
	if _, _, err := store.Get(t.Context(), "a", 0, nil); !errors.Is(err, objstore.ErrExpired) || strings.Contains(err.Error(), "second") {
		t.Errorf("with an expired token: %v", err)
	}
	inFile.SessionToken = "third"
	if _, _, err := store.Get(t.Context(), "a", 0, nil); err != nil {
		t.Errorf("with a renewed token: %v", err)
	}
}

// The store's clock is years behind ours, and it refuses a locked version as Amazon does.
func TestPurgeByTheStoresClock(t *testing.T) {
	store := open(t, mock(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", "Mon, 01 Jan 2001 02:00:00 GMT")
		switch id := r.URL.Query().Get("versionId"); id {
		case "":
			fmt.Fprint(w, `<ListVersionsResult><IsTruncated>false</IsTruncated>
<Version><Key>a</Key><VersionId>locked</VersionId><Size>5</Size></Version>
<Version><Key>a</Key><VersionId>free</VersionId><Size>7</Size></Version>
<Version><Key>ab</Key><VersionId>other</VersionId><IsLatest>true</IsLatest></Version>
<DeleteMarker><Key>a</Key><VersionId>marker</VersionId><IsLatest>true</IsLatest><LastModified>2001-01-01T00:00:00Z</LastModified></DeleteMarker>
</ListVersionsResult>`)
		case "locked":
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, "<Error><Code>AccessDenied</Code><Message>protected by object lock</Message></Error>")
		case "free":
			w.WriteHeader(http.StatusNoContent)
		default:
			t.Errorf("version %q was deleted", id)
		}
	}))
	for age, want := range map[time.Duration][2]int64{3 * time.Hour: {}, time.Hour: {7, 5}} {
		if freed, locked, err := store.(objstore.Bucket).Purge(t.Context(), "a", age); err != nil || [2]int64{freed, locked} != want {
			t.Errorf("after %v: %d freed, %d locked, %v", age, freed, locked, err)
		}
	}
}

func TestCredentialsFiles(t *testing.T) {
	const id, secret = "AWS_ACCESS_KEY_ID=ACCESS", "AWS_SECRET_ACCESS_KEY=se/cr+et="
	const other = "aws_access_key_id=hunter2\naws_secret_access_key=hunter2\naws_session_token=hunter2\n"
	const rclone = "[b2]\ntype = s3\naccess_key_id = ACCESS\nsecret_access_key = se/cr+et=\n"
	for text, profile := range map[string]string{
		"export " + id + " " + secret + " # AWS_SESSION_TOKEN=old":                  "",
		"export " + secret + "; export " + id + ";":                                 "",
		"export\tNOTE='a b=c' " + id + " \\\r\n  " + secret:                         "",
		"SET " + id + "\n$Env:" + secret:                                            "",
		id + " ;AWS_ACCESS_KEY_ID=old\n" + secret + "\nSESSION_TOKEN=x":             "",
		"[default]\n" + other + "[profile b]\n" + id + "\n" + secret:                "b",
		"[nas]\ntype = sftp\n" + rclone:                                             "",
		other + rclone:                                                              "b2",
		strings.ReplaceAll(id+"\n"+secret, "AWS", "RCLONE_S3"):                      "",
		strings.ReplaceAll("AWS_TYPE=s3 "+id+" "+secret, "AWS", "RCLONE_CONFIG_B2"): "",
	} {
		if got, err := objstore.ParseCredentials(text, profile); err != nil || got != account {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, profile := range []string{"", "typo"} {
		_, err := objstore.ParseCredentials("[a]\n"+other+rclone, profile)
		if !errors.Is(err, atoll.ErrInvalid) || !strings.Contains(err.Error(), "a, b2") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("profile %q: %v", profile, err)
		}
	}
}
