// Package await has the loop in which a request waits for a medium's next primary.
package await
