package api

// These are the values of atollv1.Volume.Encryption and atollv1.Encryption.State.
const (
	EncryptionOff      = "off"
	EncryptionOn       = "on"
	EncryptionPartial  = "partial"  // Only a medium has this state.
	EncryptionPending  = "pending"  // Only the cluster has this state.
	EncryptionRotating = "rotating" // Only the cluster has this state.
)
