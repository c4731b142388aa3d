// ioredis and node-redis as Sentinel clients. Arguments: ioredis|ioredis-events|node-redis CA_FILE PORT...
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const [library, caFile, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const [name, username, password, tls] = ["sessions", "alice", "secret", { ca: readFileSync(caFile) }];

/** @param {unknown} error */
const report = (error) => console.error(String(error));

/** @returns {Promise<(...args: string[]) => Promise<unknown>>} a function that runs a command */
async function connect() {
  if (library === "node-redis") {
    const options = { username, password, socket: { tls: true, ...tls } };
    const client = require("redis").createSentinel({ name, sentinelRootNodes: sentinels, nodeClientOptions: options, sentinelClientOptions: options });
    await client.on("error", report).connect();
    return (...args) => client.sendCommand(false, args);
  }
  const Redis = require("ioredis");
  const client = new Redis({
    name, sentinels, username, password, tls, enableTLSForSentinelMode: true,
    sentinelUsername: username, sentinelPassword: password, sentinelTLS: tls, failoverDetector: library === "ioredis-events",
  }).on("error", report);
  return (...args) => client.call(...args);
}

connect().then(async (call) => {
  for (;;) {
    await call("INCR", library).then(() => call("CLIENT", "INFO")).then(console.log, report);
    await sleep(100);
  }
});
