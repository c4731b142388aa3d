package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestVersionListingsOfOtherStores(t *testing.T) {
	const more, last = "<IsTruncated>true</IsTruncated><NextKeyMarker>a%2F1</NextKeyMarker><NextVersionIdMarker>v</NextVersionIdMarker>", "<IsTruncated>false</IsTruncated>"
	const first = "<Version><Key>a%2F1</Key><VersionId>v</VersionId><Owner><ID>x</ID></Owner></Version>"
	for name, c := range map[string]struct {
		page string
		err  error
	}{
		"Ceph's tenant":         {"<Tenant>t</Tenant><Name>bucket</Name>" + more + first, nil},
		"Google's marker":       {"<Prefix/>\n<Marker/>" + more + "<GenerationMarker></GenerationMarker>" + first + "<Other><Version/></Other>", nil},
		"objects, not versions": {"<Marker/>" + last + "<Contents><Key>a</Key></Contents>", atoll.ErrUnsupported},
		"another way to go on":  {"<IsTruncated>true</IsTruncated><NextMarker>a</NextMarker>" + first, atoll.ErrUnsupported},
	} {
		store := open(t, mock(t, func(w http.ResponseWriter, r *http.Request) {
			page := c.page
			if q := r.URL.Query(); q.Get("key-marker") == "a/1" && q.Get("version-id-marker") == "v" {
				page = "<Tenant/>" + last + "<DeleteMarker><Key>b</Key></DeleteMarker>"
			}
			fmt.Fprintf(w, `<?xml version="1.0"?><ListVersionsResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><EncodingType>url</EncodingType>%s</ListVersionsResult>`, page)
		}))
		var got []string
		err := store.(objstore.Bucket).ListVersions(t.Context(), "", "", func() { got = nil }, func(v objstore.Version) bool {
			got = append(got, fmt.Sprint(v.Name, " ", v.Marker))
			return len(got) < 10
		})
		if !errors.Is(err, c.err) || err == nil && !slices.Equal(got, []string{"a/1 false", "b true"}) {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestRefusedLockDoesNotStopUploads(t *testing.T) {
	modes := make(chan string, 10)
	store := open(t, mock(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
			return
		}
		mode := r.Header.Get("X-Amz-Object-Lock-Mode")
		modes <- mode
		w.Header().Set("ETag", `"1"`)
		if mode != "" {
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	_, err := store.(objstore.Bucket).LockUploads(t.Context(), func(string) time.Time { return time.Now().Add(time.Hour) })
	if err := errors.Join(err, store.Put(t.Context(), "a", nil), store.Put(t.Context(), "b", nil)); err != nil {
		t.Fatal(err)
	}
	if len(modes) != 3 || <-modes != "COMPLIANCE" || <-modes+<-modes != "" {
		t.Error("want one upload with a lock, and then two without")
	}
}

func FuzzVersionListing(f *testing.F) {
	f.Add([]byte("<ListVersionsResult><Tenant/><IsTruncated>false</IsTruncated><Version><Key>a</Key></Version></ListVersionsResult>"))
	f.Add([]byte("<a/>"))
	f.Fuzz(func(t *testing.T, page []byte) {
		once, err := objstore.StandardVersionListing(page)
		if twice, again := objstore.StandardVersionListing(once); err == nil && (again != nil || !slices.Equal(once, twice)) {
			t.Errorf("%q becomes %q, and then %q: %v", page, once, twice, again)
		}
	})
}
