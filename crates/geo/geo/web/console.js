// The console of a geo region.

import { chart, count, duration, poll, rate, show, showFigures, showProblems, size, styled, table } from "./common.js";

const lag = ([changes, ms]) =>
  changes ? `${count(changes)} ${changes == 1 ? "change" : "changes"}, ${duration(ms / 1000)}` : "none";

const peerRow = (peer) => [
  peer.region,
  peer.is_heard ? styled("good", "up") : styled("bad", "unreachable"),
  peer.address,
  lag(peer.outgoing),
  peer.is_heard ? lag(peer.incoming) : "unknown",
  peer.heard_ms == null ? "never" : `${duration(peer.heard_ms / 1000)} ago`,
  peer.clock_ahead_ms == null ? "–" : `${count(peer.clock_ahead_ms)} ms`,
];

poll((state, before) => {
  document.title = `Kontiki, region ${state.region}`;
  show("identity", `region ${state.region} at ${state.address}, version ${state.version}`);
  showProblems(state.problems, "Healthy: this region is serving, and every other region is reachable.");
  showFigures({
    Keys: count(state.keys),
    Tombstones: count(state.tombstones),
    Conflicts: count(state.conflicts),
    "Redis clients": count(state.resp_clients),
    "Redis commands/s": count(before && rate(state, before, (it) => it.resp_commands)),
  });
  const heads = ["Region", "State", "Address", "Outgoing lag", "Incoming lag", "Last heard", "Clock offset"];
  show("peers", table(heads, state.peers.map(peerRow), `No other region has joined. Start one with --join ${state.address}.`));
  const slowest = (way) => Math.max(0, ...state.peers.map((peer) => (peer[way][0] ? peer[way][1] : 0))) / 1000;
  chart("lag", ["outgoing", "incoming"], duration, [slowest("outgoing"), slowest("incoming")]);
  chart("traffic", ["sent"], size, before && [rate(state, before, (it) => it.sent_bytes)]);
}, "kontiki geo status");
