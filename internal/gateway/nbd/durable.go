package nbd

// A plain client may reconnect by itself, and then does not resend the writes that were acknowledged. So on a durable
// export each of its changes is made as with FUA, and it is disconnected instead of getting ESHUTDOWN, which QEMU would
// pass to its guest. A client that replays lost writes, or reports their loss, keeps the write cache: it names an
// attachment, or sends this option. A server that does not know the option refuses it, and always uses the cache.
//
//	option 0x61744f43, no data, before GO
//	  reply ACK
const optCached = 0x61744f43
