package cli

import (
	"archive/zip"
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

func TestImportedKeyGainsNoRights(t *testing.T) {
	const (
		all    = `{"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::*"]}`
		upload = `{"Statement":[{"Effect":"Allow","Action":"s3:PutObject","Resource":"arn:aws:s3:::docs/inbox/*"}]}`
	)
	var users []string
	for _, name := range []string{"full", "uploader", "reader", "member", "denied", "nothing"} {
		users = append(users, `"`+name+`":{"secretKey":"secret","status":"enabled"}`)
	}
	var export bytes.Buffer
	w := zip.NewWriter(&export)
	for name, text := range map[string]string{
		"users.json": "{" + strings.Join(users, ",") + "}",
		"policies.json": `{"readwrite":{"Statement":[` + all + `]},"upload":` + upload + `,
			"reports":{"Statement":[{"Effect":"Allow","Action":["s3:Get*"],"Resource":["arn:aws:s3:::docs/reports/*"]},
				{"Effect":"Allow","Action":["s3:ListBucket"],"Resource":["arn:aws:s3:::docs"],"Condition":{"StringLike":{"s3:prefix":["reports/*"]}}}]},
			"keep":{"Statement":[{"Effect":"Deny","Action":["s3:DeleteObject"],"Resource":["arn:aws:s3:::docs/kept/*"]}]}}`,
		"user_mappings.json":  `{"full":{"policy":"readwrite"},"uploader":{"policy":"upload"},"reader":{"policy":"reports"},"denied":{"policy":"readwrite,keep"}}`,
		"groups.json":         `{"staff":{"status":"enabled","members":["member"]},"old":{"status":"disabled","members":["nothing"]}}`,
		"group_mappings.json": `{"staff":{"policy":"readwrite"},"old":{"policy":"readwrite"}}`,
		"svcaccts.json": `{"narrow":{"parent":"full","accessKey":"narrow","secretKey":"secret","sessionPolicy":` + upload + `},
			"child":{"parent":"uploader","accessKey":"child","secretKey":"secret","sessionPolicy":null},
			"roots":{"parent":"admin","accessKey":"roots","secretKey":"secret"},
			"ldap":{"parent":"uid=x","accessKey":"ldap","secretKey":"secret","claims":{"ldapUser":"uid=x"}}}`,
	} {
		f, _ := w.Create("iam-assets/" + name)
		fmt.Fprint(f, text)
	}
	w.Close()
	for _, c := range []struct {
		id, bucket, prefix string
		readOnly           bool
		gain               string
	}{
		{id: "full"}, {id: "member"}, {id: "roots"}, {id: "denied", bucket: "site"}, {id: "denied", readOnly: true},
		{id: "reader", bucket: "docs", prefix: "reports/2026/", readOnly: true},
		{id: "uploader", gain: "s3:GetObject on *"},
		{id: "uploader", bucket: "docs", prefix: "inbox/", gain: "s3:GetObject on docs/inbox/*, s3:ListBucket on docs, s3:DeleteObject"},
		{id: "reader", bucket: "docs", prefix: "reports", readOnly: true, gain: "s3:GetObject on docs/reports*"},
		{id: "reader", bucket: "docs", prefix: "reports/", gain: ": s3:PutObject"},
		{id: "denied", gain: ": s3:DeleteObject on *;"}, {id: "denied", bucket: "docs", prefix: "kept/old/", gain: ": s3:DeleteObject"},
		{id: "nothing", gain: "s3:GetObject"}, {id: "narrow", gain: "s3:GetObject"}, {id: "child", gain: "s3:GetObject"}, {id: "ldap", gain: "s3:GetObject"},
	} {
		req := &atollv1.CreateAccessKeyRequest{ImportId: c.id, Bucket: c.bucket, Prefix: c.prefix, ReadOnly: c.readOnly}
		if err := fillFromKeyFile(req, export.Bytes(), false); (err == nil) != (c.gain == "") || !strings.Contains(fmt.Sprint(err), c.gain) {
			t.Errorf("%+v: %v", c, err)
		}
		if err := fillFromKeyFile(req, export.Bytes(), true); err != nil {
			t.Errorf("%+v, ignoring the policy: %v", c, err)
		}
	}
}
