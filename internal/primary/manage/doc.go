// Package manage has the changes of media that both the control API and background work make: snapshots
// and their groups, deletion, and changes of a medium's record.
//
// A method that takes a request of the API runs at the medium's primary, by route.AtPrimary. No method
// checks who calls; package service has done that for a client's call.
package manage
