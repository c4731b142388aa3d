package health

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
)

func TestAlertsFollowProblems(t *testing.T) {
	tracker, now := &alertTracker{}, time.Now()
	accepts := true
	// pass lets some seconds go by with these causes, and compares the messages that were accepted.
	pass := func(seconds int, want string, causes ...controller.Cause) {
		t.Helper()
		var got []string
		for range seconds {
			now = now.Add(time.Second)
			tracker.observe(causes, now)
			tracker.deliver(func(m WebhookMessage) bool {
				if accepts {
					got = append(got, m.Status+":"+m.Problem.Code)
				}
				return accepts
			})
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	cause := func(code string, severity catalog.Severity, consequences ...catalog.Problem) controller.Cause {
		return controller.Cause{Problem: catalog.Problem{Code: code, Severity: severity}, Consequences: consequences}
	}
	mild, bad := cause("disk", catalog.SeverityNote), cause("disk", catalog.SeverityDegraded)
	pass(2, "test:", mild)
	pass(30, "", cause(codeWebhookFailing, catalog.SeverityNote))
	pass(30, "firing:disk", mild)
	pass(10, "")
	pass(30, "", mild)
	pass(30, "firing:disk", bad)
	pass(60, "firing:server-down firing:no-writes", cause(codeServerDown, catalog.SeverityCritical,
		catalog.Problem{Code: "no-writes", Severity: catalog.SeverityCritical}, catalog.Problem{Code: "node-down", Severity: catalog.SeverityDegraded}))
	pass(30, "resolved:server-down resolved:no-writes", bad)

	accepts = false
	for range 2 * catalog.MaxAlerts {
		pass(20, "")
		pass(5, "", mild)
	}
	accepts = true
	pass(300, "resolved:disk firing:disk"+strings.Repeat(" resolved:disk firing:disk", catalog.MaxAlerts-2), mild)
}

func TestNamesStayTextInAChat(t *testing.T) {
	m := WebhookMessage{Status: StatusResolved, Cluster: "c", Problem: catalog.Problem{Text: "`<!channel>\n@all &lt; [a](b)\u202e"}}
	want := "Atoll c, resolved: `'&lt;!channel&gt; @\u200ball &amp;lt; [a](b) `"
	if m.chatText() != want {
		t.Errorf("got %q, want %q", m.chatText(), want)
	}
}

func TestWebhookErrorsHideItsURL(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/secret/abort":
			panic(http.ErrAbortHandler)
		case r.URL.Path == "/secret" && password != "p":
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()
	for url, want := range map[string]string{
		plain.URL + "/secret": "status 302", plain.URL + "/secret/abort": "closes the connection", secure.URL + "/secret": "certificate",
		strings.Replace(plain.URL, "//", "//u:p@", 1) + "/secret": "<nil>",
	} {
		got := fmt.Sprint(post(t.Context(), host.TCP{}, url, WebhookMessage{}))
		if !strings.Contains(got, want) || strings.Contains(got, "secret") || strings.Contains(got, "127.") {
			t.Errorf("%s: %s, want %s", url, got, want)
		}
	}
}
