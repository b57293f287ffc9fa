// ioredis and node-redis; failover.py describes the protocol.

const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

const WRITES = 1500;
const [kind, ca, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const tls = ca ? { ca: readFileSync(ca) } : undefined;
const name = "mymaster";
const timeout = 1000 * Number(process.env.TIMEOUT_SECONDS) || undefined;

function ioredis() {
  const Redis = require("ioredis");
  const options = { tls, socketTimeout: timeout };
  if (kind.includes("sentinel")) {
    const secure = { sentinelTLS: tls, enableTLSForSentinelMode: !!tls };
    const limited = { sentinelCommandTimeout: timeout };
    return new Redis({ name, sentinels: nodes, ...options, ...secure, ...limited });
  }
  return kind.includes("plain")
    ? new Redis({ ...nodes[0], ...options })
    : new Redis.Cluster(nodes, { redisOptions: options });
}

function nodeRedis() {
  const { createClient, createCluster, createSentinel } = require("redis");
  const socket = tls ? { tls: true, ...tls } : {};
  // `socketTimeout` is an idle timeout, which each write to the socket restarts.
  const watched = { socket: { ...socket, socketTimeout: timeout }, pingInterval: timeout / 2 };
  if (kind.includes("sentinel")) {
    const sentinelClientOptions = timeout ? watched : { socket };
    const both = { nodeClientOptions: { socket }, sentinelClientOptions };
    return createSentinel({ name, sentinelRootNodes: nodes, ...both });
  }
  const options = timeout ? watched : { socket };
  if (kind.includes("plain")) {
    return createClient({ ...options, socket: { ...options.socket, ...nodes[0] } });
  }
  return createCluster({
    rootNodes: nodes.map((socket) => ({ socket })),
    defaults: options,
    topologyRefreshOnReconnectionAttemptStrategy: kind.includes("refresh") ? 1000 : undefined,
  });
}

async function connect() {
  const client = kind.startsWith("ioredis") ? ioredis() : nodeRedis();
  client.on("error", console.error);
  if (kind.startsWith("node-redis")) await client.connect();
  return client;
}

async function main() {
  let client = await connect();
  let answered = Date.now();
  const succeed = () => {
    answered = Date.now();
    console.log("ok");
  };
  for (let write = 0; write < WRITES; write++) {
    // As in a web server, a request does not wait for the one before it.
    client.incr(process.env.KEY).then(succeed, console.error);
    await sleep(100);
    if (kind.includes("recreated") && Date.now() - answered > (timeout ?? 2000)) {
      client.destroy();
      client = await connect();
      answered = Date.now();
    }
  }
  process.exit();
}

main();
