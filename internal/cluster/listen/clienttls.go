package listen

import (
	"crypto/tls"
	"net"
	"net/http"
	"time"
)

// AllowTLS12 changes c to accept TLS 1.2 too, with the ciphers that have forward secrecy and authenticated
// encryption. It returns c. Servers offer each other only TLS 1.3, on any port.
func AllowTLS12(c *tls.Config) *tls.Config {
	c.MinVersion = tls.VersionTLS12
	c.CipherSuites = []uint16{
		tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
		tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
		tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
	}
	return c
}

// refusePlainHTTP tells a client that the port needs TLS, and logs that at most once a minute. A redirect would hide
// that the client sends its credentials unencrypted.
func (s *Set) refusePlainHTTP(l *Listener, c net.Conn) {
	now, last := time.Now().Unix(), l.plainLogged.Load()
	if now-last >= 60 && l.plainLogged.CompareAndSwap(last, now) {
		s.o.Log.Info("plain HTTP refused; the client must use https://", "addr", l.Addr().String(), "peer", c.RemoteAddr())
	}
	const message = "this port requires TLS: use https:// instead of http://"
	if l.transport == S3 {
		answer(c, http.StatusBadRequest, "Content-Type: application/xml", "<Error><Code>InvalidRequest</Code><Message>"+message+"</Message></Error>")
		return
	}
	answer(c, http.StatusBadRequest, "Content-Type: application/json", `{"code":"invalid_argument","message":"`+message+`"}`)
}
