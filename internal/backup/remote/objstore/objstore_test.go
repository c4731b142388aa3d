package objstore_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/backup/remote/s3test"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var account = objstore.Credentials{AccessKey: "ACCESS", SecretKey: "se/cr+et="}

func open(t *testing.T, c objstore.Config) objstore.Store {
	t.Helper()
	store, err := objstore.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return store
}

func TestDirectory(t *testing.T) {
	s3test.CheckStore(t, open(t, objstore.Config{Address: "file://" + t.TempDir() + "/new"}))
	err := open(t, objstore.Config{Address: t.TempDir() + "/not/mounted"}).Put(t.Context(), "a", nil)
	if !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("without the parent: %v", err)
	}
}

// A file is synced before it gets its name, and then each directory up to the root.
func TestDirectorySyncs(t *testing.T) {
	parent := t.TempDir()
	store := open(t, objstore.Config{Address: parent + "/root"})
	var synced []string
	objstore.WatchSyncs(store, func(f *os.File) error {
		name, _ := filepath.Rel(parent, f.Name())
		if strings.Contains(name, objstore.TempPrefix) {
			name = "data"
		}
		_, err := os.Stat(parent + "/root/a/b/c")
		synced = append(synced, fmt.Sprint(name, " ", err == nil))
		return nil
	})
	err := errors.Join(store.Put(t.Context(), "a/b/c", []byte("x")), store.Delete(t.Context(), "a/b/c"))
	if want := []string{". false", "data false", "root/a/b true", "root/a true", "root true", "root/a/b false"}; err != nil || !slices.Equal(synced, want) {
		t.Errorf("synced %q, %v; want %q", synced, err, want)
	}
	objstore.WatchSyncs(store, func(*os.File) error { return syscall.ENOSPC })
	if err := store.Put(t.Context(), "d", []byte("x")); !errors.Is(err, atoll.ErrNoSpace) {
		t.Errorf("a failed sync: %v", err)
	}
	_ = store.List(t.Context(), "", "", func(o objstore.Object) bool {
		t.Errorf("%s is left", o.Name)
		return true
	})
}

// A root that exists may be one whose name was never synced. The first Put that succeeds has synced it.
func TestDirectorySyncsExistingRoot(t *testing.T) {
	root := t.TempDir()
	store := open(t, objstore.Config{Address: root})
	results := []error{syscall.EIO, nil}
	objstore.WatchSyncs(store, func(f *os.File) (err error) {
		if f.Name() != filepath.Dir(root) {
			return nil
		}
		if len(results) == 0 {
			return errors.New("the root's name is already durable")
		}
		err, results = results[0], results[1:]
		return err
	})
	for i := range 3 {
		if err := store.Put(t.Context(), "a", nil); (err != nil) != (i == 0) {
			t.Errorf("put %d: %v", i, err)
		}
	}
	if len(results) > 0 {
		t.Error("the root's name was not synced")
	}
}

func TestDirectoriesComeAndGo(t *testing.T) {
	store := open(t, objstore.Config{Address: t.TempDir()})
	objstore.WatchSyncs(store, func(*os.File) error { return nil })
	var all sync.WaitGroup
	for i := range 3 {
		all.Go(func() {
			name := fmt.Sprint("a/b/", i)
			for range 100 {
				err := errors.Join(store.Put(t.Context(), name, nil), store.Delete(t.Context(), name),
					store.List(t.Context(), "", "", func(objstore.Object) bool { return true }))
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

func TestRate(t *testing.T) {
	tiertest.Standard(t)
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		store, began := open(t, objstore.Config{Address: dir, Rate: 10_000}), time.Now()
		var all sync.WaitGroup
		for _, name := range []string{"a", "b"} {
			all.Go(func() {
				p := make([]byte, 25_000)
				err := store.Put(t.Context(), name, p)
				if _, _, getErr := store.Get(t.Context(), name, 0, p); err != nil || getErr != nil {
					t.Error(err, getErr)
				}
			})
		}
		if all.Wait(); time.Since(began).Round(time.Second) != 10*time.Second {
			t.Errorf("100,000 bytes took %v", time.Since(began))
		}
	})
}

// Opening sends no request, so no address here is contacted.
func TestBadConfigurations(t *testing.T) {
	const local = "http://127.0.0.1:1"
	configs := []objstore.Config{
		{Address: local + "/bucket"},
		{Address: local + "/bucket", Credentials: account, CA: []byte("no PEM")},
		{Address: local + "/bucket", Credentials: account, Proxy: "user:hunter2@127.0.0.1"},
		{Address: "/dir", Rate: -1}, {Address: "/dir", Rate: 1}, {Address: "/dir", Attempts: -1},
	}
	for _, address := range []string{
		"", "relative/dir", "file://relative/dir", "ftp://127.0.0.1/bucket", "s3://", local, local + "/b", local + "/bucket/../x", local + "/bucket/a//b",
		"http://me:hunter2@127.0.0.1:1/bucket", "http://me:hunter2/x@127.0.0.1:1/bucket", local + "/bucket?key=hunter2",
	} {
		configs = append(configs, objstore.Config{Address: address, Credentials: account})
	}
	for _, c := range configs {
		if _, err := objstore.Open(c); !errors.Is(err, atoll.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestCredentials(t *testing.T) {
	for _, text := range []string{
		"AWS_ACCESS_KEY_ID=ACCESS\nAWS_SECRET_ACCESS_KEY=se/cr+et=",
		"\ufeff# mine\r\nexport AWS_ACCESS_KEY_ID='ACCESS'\r\nexport AWS_SECRET_ACCESS_KEY=\"se/cr+et=\" # new\r\n",
		"[backup]\naws_access_key_id = ACCESS\naws_secret_access_key = se/cr+et=\n",
		"[default]\naws_access_key_id = ACCESS\naws_secret_access_key = se/cr+et=\n[other]\naws_access_key_id = X\naws_session_token = Y\n",
	} {
		if got, err := objstore.ParseCredentials(text, ""); err != nil || got != account {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, text := range []string{"", "hunter2", "AWS_SECRET_ACCESS_KEY=hunter2", "[a]\nx=hunter2\n[b]\nx=1", "AWS_ACCESS_KEY_ID=a b\nAWS_SECRET_ACCESS_KEY=hunter2"} {
		if _, err := objstore.ParseCredentials(text, ""); !errors.Is(err, atoll.ErrInvalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", text, err)
		}
	}
	c := objstore.Config{Credentials: account}
	asJSON, err := json.Marshal(c)
	if shown := fmt.Sprintf("%v %+v %#v %s", c, &c, c, asJSON); err != nil || strings.Contains(shown, account.AccessKey) || strings.Contains(shown, account.SecretKey) {
		t.Errorf("shown as %s, %v", shown, err)
	}
}

func FuzzCredentials(f *testing.F) {
	f.Add("[default]\nexport AWS_ACCESS_KEY_ID='a'\naws_secret_access_key = b # c")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := objstore.ParseCredentials(text, ""); err == nil && (c.AccessKey == "" || c.SecretKey == "") {
			t.Fatal("empty credentials were accepted")
		}
	})
}

// mock returns the configuration of a store that handler serves.
func mock(t *testing.T, handler http.HandlerFunc) objstore.Config {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return objstore.Config{Address: server.URL + "/bucket", Region: "here", Credentials: account, Attempts: 2, Backoff: time.Millisecond}
}

func listing(w io.Writer, truncated bool, token string, keys ...string) {
	fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%v</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", truncated, token)
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", key)
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

func TestBrokenListingsFail(t *testing.T) {
	for name, answer := range map[string]func(w io.Writer){
		"empty":      func(io.Writer) {},
		"an error":   func(w io.Writer) { fmt.Fprint(w, "<Error><Code>InternalError</Code></Error>") },
		"cut":        func(w io.Writer) { fmt.Fprint(w, "<ListBucketResult><IsTruncated>false</IsTruncated><Contents>") },
		"no token":   func(w io.Writer) { listing(w, true, "", "a") },
		"same page":  func(w io.Writer) { listing(w, true, "t", "a", "b") },
		"not sorted": func(w io.Writer) { listing(w, false, "", "b", "a") },
		"endless":    func(w io.Writer) { listing(w, true, "t") },
	} {
		c := mock(t, func(w http.ResponseWriter, _ *http.Request) { answer(w) })
		if name == "endless" {
			c.Timeout = 5 * time.Millisecond
		}
		if err := open(t, c).List(t.Context(), "", "", func(objstore.Object) bool { return true }); err == nil {
			t.Errorf("%s: the listing passed", name)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	store := open(t, mock(t, func(w http.ResponseWriter, _ *http.Request) { listing(w, true, "t", "a") }))
	if err := store.List(ctx, "", "", func(objstore.Object) bool { cancel(); return true }); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled listing: %v", err)
	}
}

func TestStalls(t *testing.T) {
	for _, inBody := range []bool{false, true} {
		c := mock(t, func(w http.ResponseWriter, r *http.Request) {
			if inBody {
				w.Header().Set("Content-Length", "10")
				w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
				fmt.Fprint(w, "01234")
				w.(http.Flusher).Flush()
			}
			<-r.Context().Done()
		})
		c.Timeout = 20 * time.Millisecond
		if _, _, err := open(t, c).Get(t.Context(), "a", 0, make([]byte, 10)); !errors.Is(err, atoll.ErrTimeout) {
			t.Errorf("got %v", err)
		}
	}
}

func serveDigits(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	fmt.Fprint(w, "0123456789")
}

func TestRangeIgnoredAndRate(t *testing.T) {
	c := mock(t, serveDigits)
	c.Rate = objstore.MinRate
	p := make([]byte, 4)
	if n, size, err := open(t, c).Get(t.Context(), "a", 3, p); err != nil || size != 10 || string(p[:n]) != "3456" {
		t.Errorf("%q of %d, %v", p[:n], size, err)
	}
	// At this rate the body takes 17 minutes, so it is still under way when the server gives up.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c = mock(t, func(_ http.ResponseWriter, r *http.Request) {
		time.AfterFunc(50*time.Millisecond, cancel)
		if n, _ := io.Copy(io.Discard, r.Body); n == 1<<20 {
			t.Error("the rate was not limited")
		}
	})
	c.Rate = objstore.MinRate
	if err := open(t, c).Put(ctx, "a", make([]byte, 1<<20)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

// Neither a redirect nor the environment leads to another host. Config.Proxy does.
func TestOnlyTheGivenHost(t *testing.T) {
	var visits atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		visits.Add(1)
		serveDigits(w, r)
	}))
	defer other.Close()
	for _, name := range []string{"AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL"} {
		t.Setenv(name, other.URL)
	}
	c := mock(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, other.URL, http.StatusTemporaryRedirect)
	})
	if _, _, err := open(t, c).Get(t.Context(), "a", 0, make([]byte, 1)); err == nil || visits.Load() != 0 {
		t.Errorf("%v after %d visits", err, visits.Load())
	}
	c.Proxy = other.URL
	if _, _, err := open(t, c).Get(t.Context(), "a", 0, make([]byte, 1)); err != nil || visits.Load() != 1 {
		t.Errorf("through a proxy: %v after %d visits", err, visits.Load())
	}
}

func TestTLS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(serveDigits))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	c := objstore.Config{Address: server.URL + "/bucket", Region: "here", Credentials: account}
	if _, _, err := open(t, c).Get(t.Context(), "a", 0, make([]byte, 1)); !errors.Is(err, atoll.ErrIdentity) {
		t.Errorf("with an unknown CA: %v", err)
	}
	c.CA = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if _, _, err := open(t, c).Get(t.Context(), "a", 0, make([]byte, 1)); err != nil {
		t.Error(err)
	}
}
