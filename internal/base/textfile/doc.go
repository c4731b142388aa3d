// Package textfile reads the small files that people write by hand: settings, passwords, tokens
// and certificates. Editors add byte order marks and other line ends, PowerShell writes UTF-16,
// and people add comments and quotes; none of that changes the result. Errors name the line, and
// never repeat a secret.
package textfile
