"""Keeps a volume open with curvefs, and uses it once for each line of input."""

import sys

import curvefs

client, user = curvefs.CBDClient(), curvefs.UserInfo_t()
user.owner, user.password = "alice", "secret"
assert client.Init(sys.argv[1]) == 0, client.last_error
fd = client.Open("/python", user)
assert fd >= 0, client.last_error
for turn, _ in enumerate(sys.stdin, 1):
    assert client.Write(fd, bytes([turn]) * 4096, turn * 4096, 4096) == 4096, client.last_error
    assert client.Read(fd, "", (turn - 1) * 4096, 4096) == bytes([turn - 1]) * 4096, client.last_error
    assert client.StatFile("/python", user, curvefs.FileInfo_t()) == 0, client.last_error
    print("ok", flush=True)
