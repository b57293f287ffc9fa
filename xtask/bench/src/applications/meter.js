// Measures operations after a second of warm-up, and prints their rate, their p99 and their total.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");

const latencies = [];

/** Counts an operation that began at this `performance.now()`. */
exports.record = (began) => latencies.push(performance.now() - began);

exports.fail = (error) => {
  console.error(error);
  process.exit(1);
};

exports.finish = async (seconds) => {
  await sleep(1000);
  const [before, began] = [latencies.length, performance.now()];
  await sleep(1000 * seconds);
  const elapsed = performance.now() - began;
  const measured = Float64Array.from(latencies.slice(before)).sort();
  const p99 = measured[Math.floor(measured.length * 0.99)];
  console.log(`${(1000 * measured.length) / elapsed} ${p99} ${latencies.length}`);
  process.exit(0);
};
