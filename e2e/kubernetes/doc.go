// Package kubernetes tests the Helm chart, the image and the CSI driver in a real Kubernetes
// of one node. "make suites-k8s" starts that by sandbox.sh and node.sh, and runs TestKubernetes
// inside. Elsewhere that test is skipped.
package kubernetes
