// bullmq.js URL SECONDS CONCURRENCY: runs chains of jobs, each of which enqueues its successor.
"use strict";

const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { fail, finish, record } = require("./meter.js");

const CHAINS = 200;
const [url, seconds, concurrency] = process.argv.slice(2);

async function main() {
  const connection = new Redis(url, { maxRetriesPerRequest: null });
  const queue = new Queue("jobs", { connection, defaultJobOptions: { removeOnComplete: true } });
  const submit = async () => void (await queue.add("link", { submitted: performance.now() }));
  await Promise.all(Array.from({ length: CHAINS }, submit));
  const perform = (job) => {
    record(job.data.submitted);
    return submit();
  };
  const worker = new Worker("jobs", perform, { connection, concurrency: Number(concurrency) });
  worker.on("failed", (_, error) => fail(error));
  worker.on("error", fail);
  await worker.waitUntilReady();
  await finish(seconds);
}

main().catch(fail);
