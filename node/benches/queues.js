// The load of queues.py: adds jobs to one BullMQ queue while a worker runs them, and prints the jobs a second.
const { Queue, Worker } = require("bullmq");

const [port, prefix, jobs, concurrency] = process.argv.slice(2);
const options = { connection: { host: "127.0.0.1", port: Number(port) }, prefix };

async function measure() {
  const queue = new Queue("bench", options);
  const worker = new Worker("bench", async () => {}, { ...options, concurrency: Number(concurrency) });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

  let toAdd = Number(jobs);
  let toComplete = Number(jobs);
  const completed = new Promise((resolve, reject) => {
    worker.on("error", reject);
    worker.on("completed", () => --toComplete === 0 && resolve());
  });
  const produce = async () => {
    while (toAdd-- > 0) await queue.add("mail", { text: "x".repeat(100) }, { removeOnComplete: true });
  };

  const began = performance.now();
  await Promise.all([completed, ...Array.from({ length: Number(concurrency) }, produce)]);
  console.log((1000 * jobs) / (performance.now() - began));
  await Promise.all([worker.close(), queue.close()]);
}

measure();
