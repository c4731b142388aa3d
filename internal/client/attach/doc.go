// Package attach is the cluster's side of a local block device. It records the attachment at
// the volume's primary, keeps a list of gateways, and gives package replay a connection
// whenever it needs one. MkfsArgs has the options with which such a device is formatted, and
// MoveToScope frees its helper from the service that started it.
//
// Each attempt to connect has a higher generation. The primary ends the attachment's earlier
// connection before it admits the next, so the device may change gateways while writes are
// unanswered.
package attach
