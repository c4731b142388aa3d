"""redis-py as a Sentinel client. Arguments: KEY CA_FILE PORT..."""
import sys
import time

import redis

key, ca, *ports = sys.argv[1:]
options = {"username": "alice", "password": "secret", "ssl": True, "ssl_ca_certs": ca, "socket_timeout": 2}
sentinel = redis.Sentinel([("127.0.0.1", int(port)) for port in ports], sentinel_kwargs=options, **options)
client = sentinel.master_for("sessions")
while True:
    try:
        client.incr(key)
        print("laddr=" + client.client_info()["laddr"], flush=True)
    except redis.RedisError as error:
        print(repr(error), file=sys.stderr)
    time.sleep(0.1)
