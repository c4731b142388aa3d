package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/health"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

const webhookSecret = "s3cr3t"

// webhookReceiver keeps the messages that it accepts.
type webhookReceiver struct {
	addr    string
	refuses atomic.Bool

	mu       sync.Mutex
	messages []health.WebhookMessage
}

func startWebhookReceiver(t *testing.T) *webhookReceiver {
	l, err := virtualtest.Listen("127.0.0.1:0")
	clienttest.NoError(t, err)
	r := &webhookReceiver{addr: l.Addr().String()}
	srv := &http.Server{Handler: r}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close() })
	return r
}

func (r *webhookReceiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var m health.WebhookMessage
	if json.NewDecoder(req.Body).Decode(&m) != nil || r.refuses.Load() {
		http.Error(w, req.URL.Path, http.StatusServiceUnavailable)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, m)
}

func (r *webhookReceiver) setting() *atollv1.SetConfigRequest {
	return &atollv1.SetConfigRequest{Name: "webhook", Value: "http://" + r.addr + "/" + webhookSecret}
}

// await returns the ID of the first message with a status and a code.
func (r *webhookReceiver) await(t *testing.T, status, code string) (id string) {
	t.Helper()
	eventually(t, status+" "+code, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return slices.ContainsFunc(r.messages, func(m health.WebhookMessage) bool {
			id = m.ID
			return m.Status == status && m.Problem.Code == code
		})
	})
	return id
}

func TestWebhookOutlastsFailuresAndItsLeader(t *testing.T) {
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("not applicable: only an etcd in memory outlasts one of two controllers")
	}
	virtualtest.Run(t, func(t *testing.T) {
		receiver := startWebhookReceiver(t)
		cfg := testConfig(t, testDir(t), "--host", "one", "--redis", "none")
		first := start(t, cfg, Options{})
		eventually(t, "the first server leads", first.leads)
		second := start(t, testConfig(t, testDir(t), "--host", "two", "--redis", "none", "--roles", "controller,node", "--join", first.APIAddr(), "--token", token(t, first, 0)), Options{})
		root := clienttest.API(t, second)
		succeeds(t)(root.Cluster.SetConfig(t.Context(), receiver.setting()))
		receiver.await(t, health.StatusTest, "")

		// A problem begins and ends while the receiver refuses, and then its only witness stops.
		receiver.refuses.Store(true)
		failing := func() bool { return strings.Contains(fmt.Sprint(second.monitor.Health()), "the status 503") }
		clienttest.NoError(t, second.session().SetProblems(t.Context(), []catalog.Problem{{Code: "brief", Severity: catalog.SeverityDegraded}}))
		eventually(t, "status shows the failure", failing)
		events, _, err := second.cat.Events(t.Context(), "")
		clienttest.NoError(t, err)
		forUser, err := second.control.Cluster.GetConfig(api.WithCaller(t.Context(), api.Caller{Name: "alice"}), nil)
		clienttest.NoError(t, err)
		seen := fmt.Sprint(events, statusOf(t, second), forUser)
		if strings.Contains(seen, webhookSecret) || strings.Contains(seen, receiver.addr) {
			t.Errorf("the URL can be seen in %s", seen)
		}
		clienttest.NoError(t, second.session().SetProblems(t.Context(), nil))
		mustStop(t, first)
		receiver.refuses.Store(false)

		brief, down := receiver.await(t, health.StatusFiring, "brief"), receiver.await(t, health.StatusFiring, "server-down")
		start(t, cfg, Options{})
		if receiver.await(t, health.StatusResolved, "brief") != brief || receiver.await(t, health.StatusResolved, "server-down") != down {
			t.Error("an alert ends with another ID")
		}
		if failing() {
			t.Error("status still shows the failure")
		}
	})
}

func TestWebhookLearnsOfALostQuorum(t *testing.T) {
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("not applicable: the test cuts off an etcd in memory")
	}
	virtualtest.Run(t, func(t *testing.T) {
		receiver, store := startWebhookReceiver(t), kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		s := start(t, testConfig(t, testDir(t)), Options{Machine: Machine{Store: store.Client("s")}})
		defer mustStop(t, s)
		succeeds(t)(s.control.Cluster.SetConfig(t.Context(), receiver.setting()))
		store.Cut("s", true)
		receiver.await(t, health.StatusFiring, "catalog-no-quorum")
		store.Cut("s", false)
		receiver.await(t, health.StatusResolved, "catalog-no-quorum")
	})
}

func TestWebhookIsRefused(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		receiver, cfg := startWebhookReceiver(t), testConfig(t, testDir(t))
		s, valid := start(t, cfg, Options{}), receiver.setting().Value
		clienttest.WantError(t, s.control.Gate.Authorize(t.Context(), api.Caller{Name: "alice"}, receiver.setting()), atoll.ErrDenied)
		for url, want := range map[string]error{
			valid[len("http://"):]: atoll.ErrInvalid, "s" + valid: atoll.ErrInvalid,
			valid + " ": atoll.ErrInvalid, valid + "%": atoll.ErrInvalid, valid + strings.Repeat("a", 2048): atoll.ErrInvalid,
		} {
			_, err := s.control.Cluster.SetConfig(t.Context(), &atollv1.SetConfigRequest{Name: "webhook", Value: url})
			clienttest.WantError(t, err, want)
			if strings.Contains(fmt.Sprint(err), webhookSecret) {
				t.Errorf("the error has the URL: %v", err)
			}
		}
	})
}
