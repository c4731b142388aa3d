package s3test

import (
	"bytes"
	"net/http"
	"strings"
)

// SetObjectLock makes the proxy refuse uploads without Content-MD5, as a bucket with Object Lock does.
func (p *Proxy) SetObjectLock(on bool) { p.objectLock.Store(on) }

const tokenHeader = "X-Amz-Security-Token"

// SetToken makes the proxy accept one session token, and refuse all others as expired.
func (p *Proxy) SetToken(token string) { p.token.Store(&token) }

// Archive lists an object of the store at address as GLACIER. It can be read only if retrieved is set.
func (p *Proxy) Archive(address, name string, retrieved bool) {
	p.archive.Store(strings.TrimPrefix(address, p.Endpoint+"/"+Bucket+"/")+"/"+name, retrieved)
}

// refuseAsAmazon answers the requests that an expired token, Object Lock or an archive forbids.
func (p *Proxy) refuseAsAmazon(w http.ResponseWriter, r *http.Request) bool {
	retrieved, archived := p.archive.Load(strings.TrimPrefix(r.URL.Path, "/"+Bucket+"/"))
	switch token := p.token.Load(); {
	case token != nil && r.Header.Get(tokenHeader) != *token:
		refuse(w, http.StatusBadRequest, "ExpiredToken", "too old")
	case r.Method == http.MethodPut && p.objectLock.Load() && r.Header.Get("Content-MD5") == "":
		refuse(w, http.StatusBadRequest, "InvalidRequest", "Object Lock needs Content-MD5")
	case r.Method == http.MethodGet && archived && !retrieved.(bool):
		refuse(w, http.StatusForbidden, "InvalidObjectState", "not readable in this storage class")
	default:
		return false
	}
	return true
}

// withStorageClasses changes the storage class of the archived objects in a listing.
func (p *Proxy) withStorageClasses(listing []byte) []byte {
	entries := bytes.SplitAfter(listing, []byte("</Contents>"))
	for i, entry := range entries {
		_, key, _ := strings.Cut(string(entry), "<Key>")
		key, _, _ = strings.Cut(key, "</Key>")
		if _, archived := p.archive.Load(strings.ReplaceAll(key, "%2F", "/")); archived {
			entries[i] = bytes.Replace(entry, []byte(">STANDARD<"), []byte(">GLACIER<"), 1)
		}
	}
	return bytes.Join(entries, nil)
}
