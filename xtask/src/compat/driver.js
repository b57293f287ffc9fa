// What the Node.js drivers share; harness.py describes the protocol.
"use strict";

const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const url = process.env.COMPAT_URL;
const worker = Number(process.env.COMPAT_WORKER);

function report(event) {
  fs.appendFileSync(process.env.COMPAT_EVENTS, `${event}\n`);
}

async function produce(name, submit) {
  const manifest = `${process.env.NODE_PATH}/${name}/package.json`;
  report(`version ${JSON.parse(fs.readFileSync(manifest)).version}`);
  for (let job = 0; job < Number(process.env.COMPAT_JOBS); ) {
    try {
      await submit(job);
      report(`acknowledged ${job++}`);
    } catch (error) {
      console.error(error);
      report("error");
      await sleep(100);
    }
  }
  process.exit(0);
}

module.exports = { url, worker, report, produce, isWorker: process.argv[2] === "work" };
