// Socket.IO's adapter: a job is a broadcast to the clients of two other servers. It counts as
// acknowledged when the adapter has collected every reply, for which it counts the subscribers.
"use strict";

const http = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");
const { io: connect } = require("socket.io-client");
const driver = require("./driver.js");

const [publisher, subscriber] = [new Redis(driver.url), new Redis(driver.url)];
const listener = http.createServer();
const server = new Server(listener, { adapter: createAdapter(publisher, subscriber) });

listener.listen(0, "127.0.0.1", async () => {
  // Its reply follows the confirmations of the adapter's subscriptions.
  await subscriber.ping();
  if (!driver.isWorker) {
    const broadcast = (job) => server.timeout(10000).emitWithAck("job", job);
    return driver.produce("@socket.io/redis-adapter", broadcast);
  }
  const client = connect(`http://127.0.0.1:${listener.address().port}`);
  client.once("connect", () => driver.report("ready"));
  client.on("job", (job, acknowledge) => {
    if (job % 2 === driver.worker) {
      driver.report(`done ${job}`);
    }
    acknowledge(job);
  });
});
