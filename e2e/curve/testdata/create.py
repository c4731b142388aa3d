"""Creates a volume with the configuration file that the argument names."""

import sys

import curvefs as c

cbd, u = c.CBDClient(), c.UserInfo_t()
u.owner = "alice"
assert cbd.Init(sys.argv[1]) == 0, cbd.last_error
assert cbd.Create("/made", u, 10 << 30) == 0, cbd.last_error
print("GOOD")
