// Package naming parses the names of media and versions, finds their records, and names them in messages.
package naming
