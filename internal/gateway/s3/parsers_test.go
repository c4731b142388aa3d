package s3

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	library "github.com/minio/minio-go/v7/pkg/signer"
)

func no(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Whatever another project's library signs is accepted, and no longer with another secret, key or time.
func FuzzSignature(f *testing.F) {
	f.Add("a b+c/ü%", "x=1&x=0&a-b=2&a=%20", " two  words ")
	f.Add("", "uploads", "AWS4-HMAC-SHA256 Credential=a/20260101/r/s3/aws4_request,SignedHeaders=host,Signature=0")
	f.Fuzz(func(t *testing.T, key, rawQuery, header string) {
		_, _ = parseHeaderAuthorization(http.Header{"Authorization": {header}, "X-Amz-Date": {rawQuery}})
		query, err := parseQuery(rawQuery)
		if err != nil {
			return
		}
		_, _ = parseQueryAuthorization(query)
		r := httptest.NewRequest("GET", "http://host/bucket", nil)
		r.URL.Path += "/" + strings.ToValidUTF8(key, "")
		r.URL.RawPath, r.URL.RawQuery = s3utils.EncodePath(r.URL.Path), canonicalQuery(query)
		r.Header.Set("X-Amz-Meta-A", escape(header, false)+"  x")
		r.Header.Set(headerPayload, unsignedPayload)
		r = library.SignV4(*r, "id", "secret", "", "region")
		a, err := parseHeaderAuthorization(r.Header)
		no(t, err)
		verify := func(secret string) bool {
			return newSigner(secret, a.credential, a.time).verifyRequest(a, r, query, unsignedPayload)
		}
		if len(query) == 1 && !query.Has("X-Amz-Signature") && len(query[strings.Split(rawQuery, "=")[0]]) == 1 && !verify("secret") {
			t.Errorf("the signature of %v is refused", r.URL) // The library sorts several parameters in a way of its own.
		}
		if verify("another") || a.checkTime(a.time.Add(maxSkew+time.Second)) == nil {
			t.Error("another secret or a late request is accepted")
		}
		if r.URL.Path += "x"; verify("secret") {
			t.Error("the signature holds for another key")
		}
	})
}

// Decoding ends, never invents bytes, and accepts no chunk that nobody has signed.
func FuzzChunks(f *testing.F) {
	f.Add([]byte("2\r\nhi\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n"))
	f.Add([]byte("2;chunk-signature=00\r\nhi\r\n0;chunk-signature=00\r\n\r\n"))
	f.Add([]byte("3fffffffffffffff\r\n"))
	f.Add([]byte("0\r\n\r\n"))
	f.Fuzz(func(t *testing.T, body []byte) {
		got, err := io.ReadAll(newChunkReader(bytes.NewReader(body), nil))
		if refusal := (*apiError)(nil); len(got) > len(body) || err != nil && !errors.As(err, &refusal) {
			t.Errorf("%d bytes of %d, %v", len(got), len(body), err)
		}
		if _, err := io.ReadAll(newChunkReader(bytes.NewReader(body), newSigner("secret", credential{}, time.Time{}))); err == nil {
			t.Error("chunks without a signature are accepted")
		}
	})
}

func sampleLabel() label {
	return label{
		stamp: 1<<63 + 1, upload: "upload", headers: []pair{{"Content-Type", "text/plain"}, {"X-Amz-Meta-A", "\xff"}}, tags: []pair{{"ü", ""}},
		digests: digests{emptyMD5 + "-3", checksum{"CRC32", composite, "AAAAAA==-3"}, []partRun{{5 << 20, 2}, {7, 1}}, "111122223333"},
	}
}

func TestGoldenLabel(t *testing.T) {
	want := sampleLabel()
	stored, err := os.ReadFile("testdata/v1.label")
	if errors.Is(err, os.ErrNotExist) {
		no(t, errors.Join(os.MkdirAll("testdata", 0o755), os.WriteFile("testdata/v1.label", []byte(want.encode()), 0o644)))
		t.Fatal("the golden file was missing and is written")
	}
	if got, err := decodeLabel(string(stored)); err != nil || !reflect.DeepEqual(got, want) || want.encode() != string(stored) {
		t.Errorf("the format has changed: %+v, %v", got, err)
	}
}

func FuzzLabel(f *testing.F) {
	l := sampleLabel()
	f.Add(l.encode())
	f.Fuzz(func(t *testing.T, text string) {
		if l, err := decodeLabel(text); err == nil {
			if again, err := decodeLabel(l.encode()); err != nil || !reflect.DeepEqual(again, l) {
				t.Errorf("%+v becomes %+v, %v", l, again, err)
			}
		}
	})
}

func TestCRCsCombine(t *testing.T) {
	for _, a := range []algorithm{"CRC32", "CRC32C", "CRC64NVME"} {
		sum := func(text string) checksum {
			h := a.new()
			h.Write([]byte(text))
			return checksum{a, fullObject, base64.StdEncoding.EncodeToString(h.Sum(nil))}
		}
		texts := []string{strings.Repeat("x", 70_001), "", "abc"}
		parts := make([]object, len(texts))
		for i, text := range texts {
			parts[i].Size, parts[i].checksum = int64(len(text)), sum(text)
		}
		if got, want := sum("").combine(parts), sum(strings.Join(texts, "")); got != want {
			t.Errorf("%v, want %v", got, want)
		}
	}
}

func TestPolicies(t *testing.T) {
	const read, list = `"Action":["s3:GetObject"],"Resource":"arn:aws:s3:::b/`, `"Action":"s3:ListBucket","Resource":["arn:aws:s3:::b"]`
	for statement, want := range map[string]any{
		read + `www/*"`: []grant{{Prefix: "www/"}},
		read + `one"`:   []grant{{Prefix: "one", Exact: true}},
		list:            []grant{{List: true}},
		list + `,"Condition":{"StringLike":{"s3:prefix":"www/*"}}`: []grant{{Prefix: "www/", List: true}},

		read + `*.jpg"`: "NotImplemented",
		read + `*","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}}`: "NotImplemented",
		read + `*","NotResource":"arn:aws:s3:::b/secret"`:                     "NotImplemented",
		list + `,"Condition":{"StringEquals":{"s3:delimiter":"/"}}`:           "NotImplemented",
		`"Action":"s3:*","Resource":"arn:aws:s3:::b/*"`:                       "NotImplemented",
		`"Action":"s3:GetObject","Resource":"arn:aws:s3:::other/*"`:           "MalformedPolicy",
		read + `*","Future":1`: "MalformedPolicy",
	} {
		grants, err := parsePolicy([]byte(`{"Statement":{"Effect":"Allow","Principal":{"AWS":["*"]},`+statement+`}}`), "b")
		got := any(grants)
		if err != nil {
			got = describe(err).code
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v, want %v", statement, got, want)
		}
	}
}

func TestBucketOfHost(t *testing.T) {
	for host, want := range map[string]string{"a.b.S3.test:9000": "a.b", "s3.test": "", "x.test": "x", "a.localhost": "a", "127.0.0.1:9000": "", "as3.example": ""} {
		if got := bucketOfHost(host, []string{"test", "s3.test"}); got != want {
			t.Errorf("%s names %q, want %s", host, got, cmp.Or(want, "no bucket"))
		}
	}
}
