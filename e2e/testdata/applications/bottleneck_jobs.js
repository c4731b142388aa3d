// Bottleneck, with one limiter for all processes. Arguments: worker|producer PORT.
// Workers only compete for it: the producer's jobs run when it hears that they let go.
const Bottleneck = require("bottleneck");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");

const [role, port] = process.argv.slice(2);
const clientOptions = { host: "127.0.0.1", port: Number(port), maxRetriesPerRequest: null, retryStrategy: () => 200 };
const limiter = new Bottleneck({ id: "jobs", datastore: "ioredis", clientOptions, maxConcurrent: 1 });
// Bottleneck registers again after the error UNKNOWN_CLIENT, but not after the same with the
// prefix ERR, which Redis adds since 7.0.
async function onError(err) {
  console.error(err.message);
  if (err.message === "ERR UNKNOWN_CLIENT") await limiter._store.runScript("register_client", [limiter.queued()]);
}
limiter.on("error", onError);
// A turn that was granted on a connection that then broke comes back after this time.
const options = { expiration: 3000 };

async function run(job) {
  for (;;) {
    try {
      return await limiter.schedule(options, job);
    } catch (err) {
      await onError(err);
      await sleep(200);
    }
  }
}

async function compete() {
  for (;;) {
    await run(() => sleep(50));
    await sleep(500);
  }
}

if (role === "worker") {
  compete();
} else {
  readline.createInterface({ input: process.stdin }).on("line", (n) => run(async () => console.log(`done ${n}`)));
}
