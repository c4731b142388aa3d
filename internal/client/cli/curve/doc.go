// Package curve is "atoll curve" and "atoll curve-nbd", which accept the command
// lines of Curve's tools of those names and reproduce their output, messages and
// exit statuses. They reach the server through package cbd.
package curve
