// Package credential keeps the CSI driver's login in a Kubernetes Secret. It runs beside
// every server of the Helm chart, as Atoll's root.
//
// The Secret is the only record of the password. It is written there first, by
// compare-and-swap, so that servers that start together agree on one. The CA's certificate
// follows when the user exists: the driver's pods wait for both keys.
package credential
