// Adds jobs to a BullMQ queue while a worker processes them. It prints how many were done in a second,
// and how many in all. Arguments: PORT SECONDS CONCURRENCY. NODE_PATH must lead to the package bullmq.
import { createRequire } from "node:module";

const load = createRequire(import.meta.url); // unlike import, it obeys NODE_PATH
const { Queue, Worker } = load("bullmq");

const [port, seconds, concurrency] = process.argv.slice(2).map(Number);
const options = { connection: { host: "127.0.0.1", port } };
const name = `bench-${process.pid}`;
const queue = new Queue(name, options);
const worker = new Worker(name, async () => {}, { ...options, concurrency });

/** @param {Error} err */
function fail(err) {
  console.error(err);
  process.exit(1);
}

let completed = 0;
worker.on("completed", () => completed++);
worker.on("error", fail);
queue.on("error", fail);

/**
 * Adds jobs for some time, and waits until the last is completed.
 * @param {number} milliseconds
 * @returns {Promise<number>} jobs per second
 */
async function addAndProcess(milliseconds) {
  const begun = performance.now();
  let added = 0;
  completed = 0;
  const produce = async () => {
    while (performance.now() - begun < milliseconds) {
      await queue.add("job", { number: added++, text: "x".repeat(64) }, { removeOnComplete: 1000 });
    }
  };
  await Promise.all(Array.from({ length: concurrency }, produce));
  while (completed < added) await new Promise((resolve) => worker.once("completed", resolve));
  return (1000 * added) / (performance.now() - begun);
}

await addAndProcess(1000); // loads the scripts, and lets Node.js compile
const warmUp = completed;
console.log(await addAndProcess(1000 * seconds), warmUp + completed);
await worker.close();
await queue.obliterate();
await queue.close();
