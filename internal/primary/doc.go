// Package primary has no code. Its folder holds what a server does as the primary of media: it keeps
// them open (mediaset), finds and forwards to other primaries (route), takes snapshots and deletes (manage), and
// enforces quotas and the rules for a volume's writers (quota, export).
//
// A package belongs here if it works on open media for all protocols. How one medium stores its
// data belongs to medium, and a protocol to gateway.
package primary
