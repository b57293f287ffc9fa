// The console polls its node once a second. Keys and values reach the page only as text nodes.

const PERIOD_MS = 1000;
const TIMEOUT_MS = 8000;
const SAMPLES_MAX = 120;

const byId = (id) => document.getElementById(id);
const count = (number) => (number == null ? "–" : Math.round(number).toLocaleString("en"));
const colour = (group) => `oklch(0.52 0.12 ${(group * 137.5 + 112) % 360})`;

function element(tag, properties, ...children) {
  const { style, ...rest } = properties;
  const made = Object.assign(document.createElement(tag), rest);
  Object.assign(made.style, style);
  made.append(...children);
  return made;
}

// Leaves unchanged content alone, so that selections and screen readers are not disturbed.
function show(id, ...children) {
  const [target, next] = [byId(id), byId(id).cloneNode()];
  next.append(...children);
  if (!next.isEqualNode(target)) target.replaceChildren(...next.childNodes);
}

function table(heads, rows) {
  const row = (tag, cells) => element("tr", {}, ...cells.map((it) => element(tag, {}, it)));
  return element("table", {}, row("th", heads), ...rows.map((cells) => row("td", cells)));
}

function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${(bytes / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function duration(seconds) {
  if (seconds == null) return "–";
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"], [1e-3, "ms"], [1e-6, "µs"]];
  const [length, unit] = units.find(([length]) => seconds >= length) ?? [1, "s"];
  return `${+(seconds / length).toFixed(seconds < 10 * length ? 1 : 0)} ${unit}`;
}

async function request(path) {
  // Relative to the origin, because fetch refuses an address that carries a password.
  const response = await fetch(location.origin + path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error((await response.text()).trim());
  return response;
}

// Throughput and latency, from the difference between two scrapes of /metrics.

const samples = [];
let previous = null;

function sample(text) {
  const lines = text.split("\n").filter((line) => line && !line.startsWith("#"));
  const pairs = lines.map((line) => line.match(/^(.*) (\S+)$/).slice(1));
  const now = { at: performance.now(), values: new Map(pairs.map(([name, it]) => [name, +it])) };
  const before = previous;
  previous = now;
  if (!before) return;
  // A counter that fell was reset by a restart.
  const growth = (name) => Math.max(0, now.values.get(name) - before.values.get(name) || 0);
  const named = (start) => [...now.values.keys()].filter((name) => name.startsWith(start));
  const rate = (...starts) =>
    (starts.flatMap(named).reduce((sum, name) => sum + growth(name), 0) * 1000) / (now.at - before.at);
  const p99 = (kind) => {
    const buckets = named(`kontiki_resp_pipeline_seconds_bucket{class="${kind}"`);
    const total = growth(buckets.at(-1));
    const bucket = buckets.slice(0, -1).find((name) => growth(name) >= 0.99 * total) ?? buckets.at(-2);
    return total ? +bucket.match(/le="(.*)"/)[1] : null;
  };
  samples.push({
    throughput: [
      rate("kontiki_resp_commands_total"),
      rate("kontiki_grpc_operations_total", "kontiki_line_requests_total"),
    ],
    latency: [p99("reads"), p99("writes")],
  });
  if (samples.length > SAMPLES_MAX) samples.shift();
}

function chart(id, names, format) {
  const points = samples.map((it) => it[id]);
  const highest = Math.max(0, ...points.flat());
  const latest = names.map((name, nth) =>
    element("span", { className: `series-${nth}` }, element("b", {}, format(points.at(-1)?.[nth])), ` ${name}`));
  const peak = element("span", { className: "muted" }, highest ? `peak ${format(highest)} in 2 min` : "");
  const canvas = element("canvas", {});
  byId(id).replaceChildren(element("p", { className: "legend" }, ...latest, peak), canvas);
  const [width, height] = [canvas.clientWidth, canvas.clientHeight];
  [canvas.width, canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  context.fillStyle = "#8883";
  for (const y of [2, height / 2, height - 2]) context.fillRect(0, y, width, 1);
  const step = width / Math.max(points.length - 1, 30);
  latest.forEach((label, nth) => {
    Object.assign(context, { strokeStyle: getComputedStyle(label).color, lineWidth: 2, lineJoin: "round" });
    context.beginPath();
    points.forEach((point, at) => {
      const [x, y] = [width - (points.length - 1 - at) * step, height - 2 - ((height - 4) * point[nth]) / (highest || 1)];
      if (point[nth] == null || points[at - 1]?.[nth] == null) context.moveTo(x, y);
      else context.lineTo(x, y);
    });
    context.stroke();
  });
}

// The cluster.

function showProblems(problems) {
  const box = ({ severe, text, command }) =>
    element("div", { className: severe ? "problem severe" : "problem" }, text, element("code", {}, command));
  const none = element("div", { className: "problem none" }, "Healthy: every node answers, and every slot is served.");
  show("problems", ...(problems.length ? problems.map(box) : [none]));
}

function showSlots({ groups, migrations }) {
  const runs = groups.flatMap(({ id, ranges }) => ranges.map(([first, last]) => ({ id, first, last })));
  runs.sort((a, b) => a.first - b.first);
  show("slots", ...runs.map(({ id, first, last }) =>
    element("div", { title: `group ${id}: slots ${first}-${last}`, style: { flexGrow: last - first + 1, background: colour(id) } },
      last - first > 3000 ? `group ${id}` : last - first > 600 ? `${id}` : "")));
  show("migrations", ...migrations.map((it) => {
    const total = it.slots_moved + it.slots_left;
    const left = it.seconds_left == null ? "" : `, about ${duration(it.seconds_left)} left`;
    return element("p", {}, element("progress", { max: total, value: it.slots_moved }),
      `Migrating from group ${it.from}: ${count(it.slots_moved)} of ${count(total)} slots, ${size(it.bytes_per_second)}/s${left}`);
  }));
}

function showGroups(state) {
  const rows = state.groups.map((group) => {
    const isLedHere = group.leader == state.node;
    const swatch = element("span", { className: "swatch", style: { background: colour(group.id) } });
    return [
      element("span", {}, swatch, `${group.id}`),
      count(group.ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0)),
      count(group.keys),
      group.leader == null ? element("span", { className: "bad" }, "none") : `node ${group.leader}`,
      group.nodes.join(", "),
      count(group.term),
      count(group.applied),
      isLedHere ? (group.has_lease ? "held" : "none") : "–",
      group.lags.map(([node, lag]) => `node ${node}: ${count(lag)}`).join(", ") || "–",
    ];
  });
  show("groups", table(["Group", "Slots", "Keys", "Leader", "Replicas", "Term", "Applied", "Lease", "Lag in entries"], rows));
}

function showNodes(state) {
  const rows = state.members.map((node) => [
    `${node.id}${node.id == state.node ? " (this node)" : ""}`,
    element("span", { className: node.live ? "good" : "bad" }, node.live ? "up" : "down"),
    node.address ?? "–",
    node.voter ? "voter" : "learner",
    node.zone ?? "–",
    count(state.groups.filter((it) => it.nodes.includes(node.id)).length),
    count(state.groups.filter((it) => it.leader == node.id).length),
    node.clock_ahead_ms == null ? "–" : `${count(node.clock_ahead_ms)} ms`,
  ]);
  show("nodes", table(["Node", "State", "Address", "Role", "Zone", "Replicas", "Groups led", "Clock offset"], rows));
}

function showCluster(state) {
  document.title = `Kontiki, node ${state.node}`;
  show("identity", `node ${state.node} of cluster ${state.cluster}, version ${state.version}`);
  const clients = state.clients.filter(([name, active]) => active && name != "http");
  const figures = {
    "Keys on this node": count(state.keys),
    Memory: size(state.memory_bytes),
    Disk: size(state.disk_bytes),
    Clients: clients.map(([name, active]) => `${count(active)} ${name}`).join(", ") || "0",
    "Lease policy": state.lease_policy,
    Uptime: duration(state.uptime_seconds),
  };
  show("figures", ...Object.entries(figures).map(([name, value]) =>
    element("div", {}, element("dt", {}, name), element("dd", {}, value))));
  showProblems(state.problems);
  showSlots(state);
  showGroups(state);
  showNodes(state);
  chart("throughput", ["Redis", "gRPC and line"], count);
  chart("latency", ["reads", "writes"], duration);
}

async function poll() {
  try {
    if (!document.hidden) {
      const [state, metrics] = await Promise.all([request("/console/state"), request("/metrics")]);
      sample(await metrics.text());
      showCluster(await state.json());
      document.body.classList.remove("stale");
    }
  } catch (error) {
    document.body.classList.add("stale");
    showProblems([{ severe: true, text: `This node does not report its state: ${error.message}`, command: "kontiki status" }]);
  }
  setTimeout(poll, PERIOD_MS);
}

// The key browser. Replies to superseded requests are dropped.

let [listing, chosen] = [null, null];

async function showKey(key, button) {
  chosen?.removeAttribute("aria-current");
  chosen = button;
  button.ariaCurrent = "true";
  let content;
  try {
    const value = await (await request(`/console/key?name=${key.id}`)).json();
    const expiry = value.ttl_ms == null ? "no expiry" : `expires in ${duration(value.ttl_ms / 1000)}`;
    const isString = value.type == "string";
    const extent = isString
      ? `${size(value.bytes)}${value.truncated ? ", shown truncated" : ""}`
      : `${value.type} of length ${value.length}`;
    const facts = `${extent}; version ${value.version}; ${expiry}`;
    content = [element("p", { className: "muted" }, facts)];
    if (isString) content.push(element("pre", { tabIndex: 0 }, value.text));
  } catch (error) {
    content = [element("p", { className: "bad" }, error.message)];
  }
  if (chosen != button) return;
  show("key", element("h2", {}, key.text), ...content);
  byId("key").scrollIntoView({ block: "nearest" });
}

async function listKeys(query) {
  listing = query;
  byId("more").hidden = true;
  if (!query.after) byId("key-list").replaceChildren();
  show("key-note", "Loading…");
  try {
    const page = await (await request(`/console/keys?${new URLSearchParams(query)}`)).json();
    if (listing != query) return;
    byId("key-list").append(...page.keys.map((key) =>
      element("li", {}, element("button", { onclick: (event) => showKey(key, event.target) }, key.text))));
    show("key-note", `Keys listed: ${count(byId("key-list").children.length)}`);
    byId("more").hidden = !page.more;
    byId("more").onclick = () => listKeys({ prefix: query.prefix, after: page.keys.at(-1).id });
  } catch (error) {
    if (listing == query) show("key-note", element("span", { className: "bad" }, error.message));
  }
}

function navigate() {
  const view = location.hash == "#keys" ? "keys" : "cluster";
  for (const name of ["cluster", "keys"]) {
    byId(`${name}-view`).hidden = name != view;
    document.querySelector(`nav [href="#${name}"]`).ariaCurrent = name == view ? "page" : null;
  }
}

byId("search").onsubmit = (event) => {
  event.preventDefault();
  listKeys({ prefix: event.target.elements.prefix.value });
};
addEventListener("hashchange", navigate);
navigate();
poll();
