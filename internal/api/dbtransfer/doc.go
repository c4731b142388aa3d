// Package dbtransfer is the protocol of "atoll db import" and "atoll db export". A request for Address switches an
// HTTP connection to it, so that either side can report a failure at any time and the other is sure to receive it.
//
//	frame = type:1 size:4 payload          big-endian; a payload has up to 1 MiB
//
//	import, client   (File Data…)… End     File has a name
//	        server   Result | Failure      at any time; Result means that all is durable
//	export, server   Data… (Result | Failure)
//
// Result and Failure are JSON. An import is committed only after End, so a client that dies or is
// interrupted changes nothing. Redis's files have checksums of their own.
package dbtransfer
