//go:build !linux

package host

func noteLoneRequest() {}
