// Package settings declares what can be set for a medium, and keeps it in the medium's record.
//
// A setting is a field of Settings and one entry in declarations, which has its key, default,
// validation, when it may change and whether clones inherit it. Create, Clone, Change and Of
// go through all entries, so a new setting needs no other code to be stored, checked and inherited.
// Copies and mirrors carry it once it has a field in Portable, which a test demands.
//
// A record's Props hold three kinds of keys: settings, the State that servers keep there, and
// users' own properties. Keys that a later release wrote are left as they are.
package settings
