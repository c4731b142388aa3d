// Package client is what all commands share: the global flags, the connection to
// a server's control API, output as tables or JSON, progress bars, and exit codes.
// It defines no command that talks to a server.
package client
