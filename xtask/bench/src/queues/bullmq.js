// bullmq.js URL SECONDS: runs chains of jobs, and prints the jobs per second and their total.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const CHAINS = 200;
const [url, seconds] = process.argv.slice(2);

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const connection = new Redis(url, { maxRetriesPerRequest: null });
  const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } });
  const submit = async () => void (await queue.add("link", {}));
  await Promise.all(Array.from({ length: CHAINS }, submit));
  let completed = 0;
  const worker = new Worker("jobs", submit, { connection, concurrency: 50 });
  worker.on("completed", () => completed++);
  worker.on("failed", (_, error) => fail(error));
  worker.on("error", fail);
  await worker.waitUntilReady();
  await sleep(1000);
  const [before, began] = [completed, performance.now()];
  await sleep(1000 * seconds);
  console.log(`${(1000 * (completed - before)) / (performance.now() - began)} ${completed}`);
  process.exit(0);
}

main().catch(fail);
