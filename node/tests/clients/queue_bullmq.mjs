// BullMQ with the settings of docs/queues.md: `node queue_bullmq.mjs [work]`. `check_queue` in it/clients.rs has the protocol.
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";

const options = { connection: { host: "127.0.0.1", port: Number(process.env.PORT) }, prefix: process.env.TAG };

async function perform(job) {
  switch (job.name) {
    case "record":
      return writeFileSync(`done/${job.data}`, "");
    case "shout":
      return job.data.toUpperCase();
    case "join":
      return Object.values(await job.getChildrenValues()).sort().join(" ");
    case "failOnce":
      assert.ok(job.attemptsMade > 0, "the first attempt fails");
      return "retried";
  }
}

async function checkFeatures(queue) {
  const events = new QueueEvents(queue.name, { ...options, lastEventId: "0" });
  const resultOf = (job) => job.waitUntilFinished(events, 60_000);
  assert.equal(await resultOf(await queue.add("shout", "urgent", { priority: 1 })), "URGENT");
  assert.equal(await resultOf(await queue.add("shout", "later", { delay: 300 })), "LATER");
  assert.equal(await resultOf(await queue.add("failOnce", {}, { attempts: 2, backoff: 100 })), "retried");

  const children = ["a", "b"].map((data) => ({ queueName: queue.name, name: "shout", data }));
  const flow = await new FlowProducer(options).add({ queueName: queue.name, name: "join", children });
  assert.equal(await resultOf(flow.job), "A B");

  await queue.clean(0, 0, "completed");
  assert.equal(await queue.getCompletedCount(), 0);
}

if (process.argv[2] === "work") {
  new Worker("jobs", perform, { ...options, concurrency: 4 });
} else {
  const queue = new Queue("jobs", options);
  await checkFeatures(queue);
  let added = 0;
  while (!existsSync("over")) {
    added += 1;
    await queue.add("record", added);
    await sleep(10);
  }
  writeFileSync("added", String(added));
  process.exit();
}
