package health

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/catalog"
)

// The doctor reports when the CA is due for rotation, whom a rotation waits for, and which users need new certificates.
func TestDiagnoseCARotation(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ca, err := pki.NewCA(atoll.UUID{1}, now)
	if err != nil {
		t.Fatal(err)
	}
	st := &catalog.State{Certificates: map[string]catalog.Certificate{
		"user/alice": {User: "alice", Issued: now.Add(-time.Hour), Expires: now.Add(time.Hour)},
		"user/bob":   {User: "bob", Issued: now.Add(time.Second), Expires: now.Add(time.Hour)},
	}}
	years := func(n int) *timestamppb.Timestamp { return timestamppb.New(now.AddDate(n, 0, 0)) }
	next := &atollv1.Authority{State: "next", Certificate: string(ca.CertPEM()), From: timestamppb.New(now), Expires: years(10), Waits: []string{"host3"}}
	for want, c := range map[string]struct {
		all []*atollv1.Authority
		at  time.Time
	}{
		"":                               {[]*atollv1.Authority{{Expires: years(5)}}, now},
		"replace-authority":              {[]*atollv1.Authority{{Expires: years(5)}}, now.AddDate(4, 1, 0)},
		"user certificate":               {[]*atollv1.Authority{{Expires: years(1)}, next}, now},
		"revoke SERVER,user certificate": {[]*atollv1.Authority{{Expires: years(1)}, next}, now.Add(time.Hour)},
	} {
		got := judgeAuthorities(st, c.all, c.at)
		fixes := strings.Split(want, ",")
		if want == "" {
			fixes = nil
		}
		if len(got) != len(fixes) {
			t.Errorf("%q: got %v", want, got)
			continue
		}
		for i, f := range got {
			if !strings.Contains(f.Fix, fixes[i]) || strings.Contains(f.What, "bob") {
				t.Errorf("%q: got %v", want, f)
			}
		}
	}
}

// A server whose clock is far off is reported with its offset. The request's round-trip time counts in its favour.
func TestJudgeClocks(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ahead := map[string]time.Duration{}
	for host, read := range map[string]time.Time{
		"right": now.Add(time.Minute / 2), "slow": now.Add(-time.Hour), "fast": now.Add(time.Hour + time.Minute), "nearly": now.Add(time.Minute + 5*time.Second),
	} {
		ahead[host] = between(read, now, now.Add(time.Minute))
	}
	got := judgeClocks(ahead)
	if len(got) != 2 || !strings.Contains(got[0].What, "fast is 1h0m0s ahead") || !strings.Contains(got[1].What, "slow is 1h0m0s behind") {
		t.Errorf("got %v", got)
	}
}
