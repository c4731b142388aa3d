package kv

// These names are exported for catalog_test.go, which is outside the package because catalog imports kv.
var (
	CheckExternalEtcd = checkExternalEtcd
	MustStartEtcd     = startEtcd
	NewRelay          = newRelay
	PrivateDir        = privateDir
	Logger            = testLog
)

type Relay = relay

func (r *relay) Path() string       { return r.path }
func (r *relay) Freeze(frozen bool) { r.frozen.Store(frozen) }

// Endpoint returns the index of the endpoint that requests go to.
func (e *Etcd) Endpoint() int {
	_, at, _ := e.client()
	return at
}
