// ioredis in two regions: node partition.js PHASE EU_PORT US_PORT

const assert = require("node:assert/strict");
const Redis = require("ioredis");

async function write(client, name) {
  const pipeline = client.pipeline();
  for (let i = 0; i < 100; i++) pipeline.incr("visits");
  assert.deepEqual((await pipeline.exec()).at(-1), [null, 100]);
  assert.equal(await client.set("color", name), "OK");
  assert.equal(await client.set(`session:${name}`, "token", "EX", 1000), "OK");
  assert.equal(await client.sadd("online", name), 1);
  await assert.rejects(client.set("lock", name, "NX"), /needs coordination/);
  await assert.rejects(client.multi().set("lock", name, "NX").exec(), /EXECABORT/);
  const replies = await client.multi().incr("visits").decr("visits").exec();
  assert.deepEqual(replies, [[null, 101], [null, 100]]);
  assert.equal(await client.get("lock"), null);
}

async function main(phase, ...ports) {
  const login = { username: "app", password: "secret", connectionName: "test" };
  const [eu, us] = ports.map((port) => new Redis(Number(port), "127.0.0.1", login));
  if (phase === "partitioned") {
    await write(eu, "eu");
    await write(us, "us");
    assert.equal(await eu.decrby("visits", 5), 95);
    assert.equal(await eu.del("doomed"), 1);
    assert.equal(await us.srem("online", "ann"), 1);
    assert.deepEqual([await eu.get("color"), await us.get("doomed")], ["eu", "v"]);
  } else {
    for (const client of [eu, us]) {
      assert.equal(await client.get("visits"), "195");
      assert.deepEqual([...(await client.smembers("online"))].sort(), ["eu", "us"]);
      assert.ok((await client.ttl("session:us")) > 0);
      const pages = await client.scanStream({ match: "session:*", count: 1 }).toArray();
      assert.deepEqual(pages.flat().sort(), ["session:eu", "session:us"]);
    }
  }
  await Promise.all([eu.quit(), us.quit()]);
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
