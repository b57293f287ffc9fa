// BullMQ with priorities, delays and retries. The queue's name has no hash tag.
"use strict";

const assert = require("node:assert");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const driver = require("./driver.js");

const connection = new Redis(driver.url, { maxRetriesPerRequest: null });

async function perform({ data: { job }, attemptsStarted }) {
  if (job % 250 === 0 && attemptsStarted === 1) {
    throw new Error("the first attempt fails");
  }
  driver.report(`done ${job}`);
}

async function drain() {
  const [queue, jobs] = [new Queue("large", { connection }), Number(process.env.COMPAT_JOBS)];
  for (let left = jobs; left > 0; left -= 1000) {
    await queue.addBulk(Array(Math.min(left, 1000)).fill({ name: "perform", data: {} }));
  }
  assert.equal(await queue.getWaitingCount(), jobs);
  await queue.drain();
  assert.equal(await queue.getWaitingCount(), 0);
  assert.equal(await queue.getJob(String(jobs)), undefined);
  process.exit(0);
}

if (process.argv[2] === "drain") {
  drain();
} else if (driver.isWorker) {
  const recovery = { lockDuration: 10000, stalledInterval: 5000, maxStalledCount: 5 };
  const worker = new Worker("jobs", perform, { connection, concurrency: 20, ...recovery });
  worker.on("error", console.error);
  worker.waitUntilReady().then(() => driver.report("ready"));
} else {
  const queue = new Queue("jobs", { connection });
  driver.produce("bullmq", (job) => {
    const options = { priority: job % 7 === 0 ? 3 : 0, delay: job % 100 === 1 ? 100 : 0 };
    return queue.add("perform", { job }, { attempts: 3, ...options });
  });
}
