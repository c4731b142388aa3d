package s3_test

import (
	"net/http/httptrace"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func TestChangesOfRulesAreEvents(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		c := startCluster(t)
		b := c.bucket(t, "site")
		policy := func(prefix string) string {
			return `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::site/` + prefix + `*"}}`
		}
		var want, got []string
		for _, step := range []struct {
			status                      int
			method, target, body, event string
			public                      bool
		}{
			{204, "PUT", "?policy", policy("a"), "make bucket public", true},
			{204, "PUT", "?policy", policy("a"), "", true},
			{204, "PUT", "?policy", policy(""), "change what is public in bucket", true},
			{204, "DELETE", "?policy", "", "make bucket private", false},
			{200, "PUT", "?cors", `<CORSConfiguration><CORSRule><ID>"public":[{</ID><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>`, "change CORS rules of bucket", false},
			{200, "PUT", "?lifecycle", lifecycleOf(2, 4), "set expiry rules of bucket (earliest after 9d)", false}, // The gateway forwards this one.
			{200, "PUT", "?lifecycle", lifecycleOf(2, 4), "", false},
			{204, "DELETE", "?lifecycle", "", "remove expiry rules of bucket", false},
			{200, "PUT", "?publicAccessBlock", "<C><BlockPublicPolicy>true</BlockPublicPolicy></C>", "change public access block of bucket", false},
			{200, "PUT", "?versioning", "<V><Status>Enabled</Status></V>", "enable versioning of bucket", false},
		} {
			var from string
			r := b.sign(b.request(step.method, step.target, step.body))
			r.Header.Set("Atoll-S3-Client", "elsewhere")
			trace := &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { from = i.Conn.LocalAddr().String() }}
			b.expect(step.status, r.WithContext(httptrace.WithClientTrace(t.Context(), trace)))
			if step.event != "" {
				want = append(want, step.event+" alice "+from)
			}
			c.wantMarkedPublic(t, "site", step.public)
		}
		clienttest.Eventually(t, "the events are recorded", func() bool {
			events, _, err := c.primary.Env().Catalog.Events(t.Context(), "")
			noError(t, err)
			got = nil
			for _, e := range events {
				if e.Kind == "call" && e.Object == "site" && e.MediumKind == catalog.KindFS && e.Text != "create file system" {
					got = append(got, e.Text+" "+e.Actor+" "+e.Address)
				}
			}
			return len(got) >= len(want)
		})
		if !slices.Equal(got, want) {
			t.Errorf("the events are %q, want %q", got, want)
		}
		clienttest.WantEvent(t, c.primary, "create file system", "site", "alice")
		b.want(204, "DELETE", "", "")
		clienttest.WantEvent(t, c.primary, "move file system to the trash", "site", "alice")
	})
}

// wantMarkedPublic checks all descriptions of the cluster's only file system.
func (c *cluster) wantMarkedPublic(t *testing.T, name string, public bool) {
	t.Helper()
	list, err := c.root.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{Kind: "fs"})
	noError(t, err)
	info, err := c.root.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: name})
	noError(t, err)
	entry, err := c.root.Names.GetEntry(t.Context(), &atollv1.GetEntryRequest{Path: name})
	noError(t, err)
	wantEqual(t, "public", [3]bool{list.Volumes[0].Public, info.Public, entry.Public}, [3]bool{public, public, public})
}
