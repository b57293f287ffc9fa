// ioredis.js URL SECONDS LOAD: keeps operations in flight on one connection, as a web server does.
"use strict";

const Redis = require("ioredis");
const { fail, finish, record } = require("./meter.js");

const IN_FLIGHT = 200;
const USERS = 100000;
const PAGES = 10000;
const PAGE = "p".repeat(500);
const [url, seconds, load] = process.argv.slice(2);

const redis = new Redis(url);
redis.defineCommand("limit", {
  numberOfKeys: 1,
  lua: "local n = redis.call('incr', KEYS[1]) redis.call('expire', KEYS[1], 60) return n",
});
const pick = (count) => Math.floor(Math.random() * count);

async function count(key) {
  for (const [error] of await redis.multi().incr(key).expire(key, 60).exec()) {
    if (error) throw error;
  }
}

const loads = {
  async web() {
    const user = pick(USERS);
    const pages = [pick(PAGES), pick(PAGES), pick(PAGES)].map((page) => `page:${page}`);
    await Promise.all([redis.get(`session:${user}`), count(`hits:${user}`), redis.mget(pages)]);
    if (pick(10) === 0) {
      await Promise.all([redis.set(pages[0], PAGE, "EX", 300), redis.publish("pages", pages[0])]);
    }
  },
  transactions: () => count(`hits:${pick(USERS)}`),
  async scripts() {
    const user = pick(USERS);
    await redis.get(`session:${user}`);
    await redis.limit(`hits:${user}`);
    await redis.set(`session:${user}`, "active");
  },
};

async function run() {
  for (;;) {
    const began = performance.now();
    await loads[load]();
    record(began);
  }
}

for (let nth = 0; nth < IN_FLIGHT; nth++) run().catch(fail);
finish(seconds);
