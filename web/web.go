// Package web is the console: a page for browsers that shows the cluster and works
// with it through the control API, like the command line. It is plain HTML, CSS and
// JavaScript, without a build step, and loads nothing from elsewhere.
package web

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"net/http"
)

//go:embed index.html static
var assets embed.FS

// policy keeps scripts and everything else to what this server sends.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"form-action 'none'; base-uri 'none'; frame-ancestors 'none'"

// Handler serves the page at / and what it consists of below /web/. It needs no
// credential and may be called concurrently: the page holds nothing of the cluster.
func Handler() http.Handler {
	static, err := fs.Sub(assets, "static")
	if err != nil {
		panic(err) // embedded at build time
	}
	tag := assetsTag()
	mux := http.NewServeMux()
	mux.Handle("GET /web/", http.StripPrefix("/web/", http.FileServerFS(static)))
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, assets, "index.html") })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // embedded files have no date: a new binary shows at once
		h.Set("ETag", tag)
		mux.ServeHTTP(w, r)
	})
}

// assetsTag returns an entity tag that changes with any of the assets, so that a browser need not
// load the unchanged ones again.
func assetsTag() string {
	sum := sha256.New()
	err := fs.WalkDir(assets, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := assets.ReadFile(name)
		fmt.Fprintf(sum, "%s %d\n%s", name, len(content), content)
		return err
	})
	if err != nil {
		panic(err) // embedded at build time
	}
	return fmt.Sprintf(`"%x"`, sum.Sum(nil)[:12])
}
