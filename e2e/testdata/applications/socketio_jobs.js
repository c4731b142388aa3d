// socket.io's adapter. Arguments: worker|producer PORT. A worker is a server with one client.
// The producer has none. It broadcasts until a client answers, as pub/sub keeps nothing.
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const http = require("node:http");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");

const [role, port] = process.argv.slice(2);
const options = { host: "127.0.0.1", port: Number(port), maxRetriesPerRequest: null, retryStrategy: () => 200 };
const redis = () => new Redis(options).on("error", (err) => console.error(err.message));
const web = http.createServer();
const io = new Server(web, { adapter: createAdapter(redis(), redis()) });

async function broadcast(n) {
  for (;;) {
    const answers = await io.timeout(2000).emitWithAck("job", n).catch(() => []);
    if (answers.length === 2 && answers.every((answer) => answer === n)) return console.log(`done ${n}`);
    await sleep(1000);
  }
}

if (role === "worker") {
  web.listen(0, "127.0.0.1", () => connect(`ws://127.0.0.1:${web.address().port}`).on("job", (n, answer) => answer(n)));
} else {
  readline.createInterface({ input: process.stdin }).on("line", broadcast);
}
