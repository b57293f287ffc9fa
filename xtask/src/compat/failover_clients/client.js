// ioredis and node-redis; failover.py describes the protocol.

const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const WRITES = 1500;
const [kind, ca, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const tls = ca ? { ca: readFileSync(ca) } : undefined;
const name = "mymaster";

function ioredis() {
  const Redis = require("ioredis");
  return kind.includes("sentinel")
    ? new Redis({ name, sentinels: nodes, tls, sentinelTLS: tls, enableTLSForSentinelMode: !!tls })
    : new Redis.Cluster(nodes, { redisOptions: { tls } });
}

function nodeRedis() {
  const { createCluster, createSentinel } = require("redis");
  const options = tls && { socket: { tls: true, ...tls } };
  if (kind.includes("sentinel")) {
    const both = { nodeClientOptions: options, sentinelClientOptions: options };
    return createSentinel({ name, sentinelRootNodes: nodes, ...both });
  }
  return createCluster({
    rootNodes: nodes.map((socket) => ({ socket })),
    defaults: options,
    topologyRefreshOnReconnectionAttemptStrategy: kind.includes("refresh") ? 1000 : undefined,
  });
}

async function main() {
  const client = kind.startsWith("ioredis") ? ioredis() : nodeRedis();
  client.on("error", console.error);
  if (kind.startsWith("node-redis")) await client.connect();
  for (let write = 0; write < WRITES; write++) {
    await client.incr(process.env.KEY).then(() => console.log("ok"), console.error);
    await sleep(100);
  }
  process.exit();
}

main();
