// A typical program of node-redis. Its arguments are host and port.
const assert = require("assert");
const { createClient, WatchError } = require("redis");

async function main(host, port) {
  const r = createClient({ socket: { host, port }, database: 2, name: "shop" });
  const other = r.duplicate();
  await Promise.all([r.connect(), other.connect()]);
  await Promise.all([r.set("session", "anna", { EX: 1000 }), r.hSet("stock", { tea: 5, rice: 2 })]);

  const order = other.blPop("orders", 60);
  assert.deepEqual(await r.multi().hIncrBy("stock", "tea", -1).zIncrBy("sold", 1, "tea").rPush("orders", "tea").exec(), [4, 1, 1]);
  assert.deepEqual(await order, { key: "orders", element: "tea" });

  await r.watch("stock");
  await other.hSet("stock", "rice", 1);
  await assert.rejects(r.multi().del("stock").exec(), WatchError);

  const keys = [];
  for await (const key of r.scanIterator({ COUNT: 1 })) keys.push(key);
  assert.deepEqual(keys.sort(), ["session", "sold", "stock"]);

  const heard = await new Promise((resolve) => other.subscribe("news", resolve).then(() => r.publish("news", "open")));
  assert.equal(heard, "open");
  await Promise.all([r.quit(), other.disconnect()]);
  console.log("done");
}

main(...process.argv.slice(2));
