// Package lint has the tests of the repository's own rules: the levels of packages, doc comments,
// the generated page of formats, and the tests that the manual cites.
package lint
