package s3

import "testing"

func TestMalformedPoliciesNameTheirFault(t *testing.T) {
	g := newGuarded(t)
	for policy, fault := range map[string]string{
		`{"Statement":`:                   "not JSON",
		`{"Statement":[]}`:                "no statement",
		`{"Statment":[]}`:                 "Statment",
		`{"Statement":[{"Efect":"x"}]}`:   "Efect",
		`{"Statement":{"Efect":"x"}}`:     "Efect",
		`{"Statement":[{"Effect":true}]}`: "Effect",
		`[]`:                              "top level",
	} {
		g.want(400, fault, requestOf("alice", "PUT", "/alice?policy", policy))
	}
}
