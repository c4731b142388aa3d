"""A typical program of redis-py. Its arguments are host and port."""
import sys

import redis

r = redis.Redis(sys.argv[1], int(sys.argv[2]), db=1, client_name="shop", decode_responses=True)
assert r.set("session", "anna", ex=1000) and 0 < r.ttl("session") <= 1000
r.hset("stock", mapping={"tea": 5, "rice": 2})


def sell(pipe):
    left = int(pipe.hget("stock", "tea"))
    pipe.multi()
    pipe.hset("stock", "tea", left - 1).zincrby("sold", 1, "tea").rpush("orders", "tea")


with r.lock("till", timeout=1000):  # scripts in Lua
    r.transaction(sell, "stock")
assert r.hgetall("stock") == {"tea": "4", "rice": "2"}
assert r.zrange("sold", 0, -1, withscores=True) == [("tea", 1.0)]
assert r.blpop("orders", 60) == ("orders", "tea")
assert sorted(r.scan_iter(count=1)) == ["session", "sold", "stock"]

news = r.pubsub()
news.subscribe("news")
assert news.get_message(timeout=60)["type"] == "subscribe"
r.publish("news", "open")
assert news.get_message(timeout=60)["data"] == "open"

r.xgroup_create("log", "readers", mkstream=True)
entry = r.xadd("log", {"sold": "tea"})
assert r.xreadgroup("readers", "one", {"log": ">"}) == [["log", [(entry, {"sold": "tea"})]]]
assert r.info()["redis_version"].startswith("7.")
assert "shop" in [c["name"] for c in r.client_list()]
assert r.client_info()["db"] == 1
print("done")
