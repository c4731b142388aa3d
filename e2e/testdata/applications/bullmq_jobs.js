// BullMQ. Arguments: worker|producer PORT.
const { Queue, Worker } = require("bullmq");
const readline = require("node:readline");

const [role, port] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port), maxRetriesPerRequest: null, retryStrategy: () => 200 };
const report = (err) => console.error(err.message);

if (role === "worker") {
  const options = { connection, lockDuration: 10000, stalledInterval: 5000, maxStalledCount: 10 };
  new Worker("jobs", async (job) => console.log(`done ${job.data.n}`), options).on("error", report);
} else {
  const queue = new Queue("jobs", { connection }).on("error", report);
  readline.createInterface({ input: process.stdin }).on("line", (n) => queue.add("job", { n }, { jobId: `job${n}` }));
}
