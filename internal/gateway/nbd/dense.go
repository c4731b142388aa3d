package nbd

// Dense is a Device for which looking for holes before a read is costly.
type Dense interface {
	// Dense reports whether a read of n bytes is unlikely to meet a hole. Any that it meets is sent as zeros.
	Dense(n int64) bool
}

func isDense(dev Device, n int64) bool {
	d, ok := dev.(Dense)
	return ok && d.Dense(n)
}
