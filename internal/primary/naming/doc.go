// Package naming parses the names of media and versions, finds their records, and names them in messages.
// It also decides which names are reserved for a user.
package naming
