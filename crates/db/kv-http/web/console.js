// The console of a database node.

import {
  byId, count, duration, element, moment, plot, poll, query, show, showFigures, showProblems, showQuery,
  size, styled, sum, table, view,
} from "./common.js";

const DATABASES = 16;
const INDENT_MAX = 32;

const colour = (group) => `oklch(0.52 0.12 ${(group * 137.5 + 112) % 360})`;

// The cluster.

// Each chart's format, and the names of its lines unless they are nodes.
const perSecond = (rate) => (rate != null && rate < 10 ? `${+rate.toFixed(2)}` : count(rate));
const CHARTS = {
  throughput: [perSecond, ["Redis", "gRPC and line"]],
  latency: [(micros) => duration(micros && micros / 1e6), ["reads", "writes"]],
  requests: [perSecond],
  memory: [size],
  disk: [size],
};

let [charts, causes] = [null, null];

async function showCharts() {
  const [seconds, at] = [+byId("period").value, performance.now()];
  if (charts?.seconds != seconds || at - charts.at > Math.min(charts.step, 10) * 1000) {
    charts = { ...(await query("charts", { seconds })), seconds, at };
  }
  for (const [id, [format, names]] of Object.entries(CHARTS)) {
    const found = charts.lines.filter((it) => it.chart == id);
    const line = (name, number) => ({
      name, points: found.find((it) => it.line == number)?.values.map((it, nth) => [nth * charts.step, it]) ?? [],
    });
    plot(id, names?.map(line) ?? found.map((it) => line(`node ${it.line}`, it.line)), format, charts.seconds);
  }
}

function showSlots({ groups, migrations }) {
  const runs = groups.flatMap(({ id, ranges }) => ranges.map(([first, last]) => ({ id, first, last })));
  runs.sort((a, b) => a.first - b.first);
  show("slots", ...runs.map(({ id, first, last }) =>
    element("div", { title: `group ${id}: slots ${first}-${last}`, style: { flexGrow: last - first + 1, background: colour(id) } },
      last - first > 3000 ? `group ${id}` : last - first > 600 ? `${id}` : "")));
  const note = element("p", { className: "muted" }, "Until a copy is complete, its keys count in both groups.");
  show("migrations", ...migrations.map((it) => {
    const total = it.slots_moved + it.slots_left;
    const left = it.seconds_left == null ? "" : `, about ${duration(it.seconds_left)} left`;
    const bytes = it.bytes_moved + it.bytes_left;
    return element("p", {}, element("progress", { value: bytes ? it.bytes_moved / bytes : it.slots_moved / total }),
      `Migrating ${count(total)} slots from group ${it.from} to ${it.to.join(", ")}: `,
      `${size(it.bytes_moved)} of about ${size(bytes)}, ${size(it.bytes_per_second)}/s${left}`);
  }), migrations.length ? note : "");
}

function showGroups(state) {
  // A new leader knows nothing of the log of a node that is down.
  const isDown = (node) => state.members.some((it) => it.id === node && !it.live);
  const rows = state.groups.map((group) => {
    const swatch = element("span", { className: "swatch", style: { background: colour(group.id) } });
    return [
      element("span", {}, swatch, `${group.id}`),
      count(sum(group.ranges.map(([first, last]) => last - first + 1))),
      count(group.keys),
      group.leader == null ? element("span", { className: "bad" }, "none") : `node ${group.leader}`,
      group.nodes.join(", "),
      count(group.term),
      count(group.applied),
      group.has_lease == null ? "–" : group.has_lease ? "held" : "none",
      group.lags.map(([node, lag]) => `node ${node}: ${isDown(node) ? "down" : count(lag)}`).join(", ") || "–",
    ];
  });
  show("groups", table(["Group", "Slots", "Keys", "Leader", "Replicas", "Term", "Applied", "Lease", "Lag in entries"], rows));
}

function showNodes(state) {
  const resources = (id) => causes?.nodes.find((it) => it.id == id);
  const rows = state.members.map((node) => [
    `${node.id}${node.id == state.node ? " (this node)" : ""}`,
    element("span", { className: node.live ? "good" : "bad" }, node.live ? "up" : "down"),
    node.address ?? "–",
    node.voter ? "voter" : "learner",
    node.zone ?? "–",
    count(state.groups.filter((it) => it.nodes.includes(node.id)).length),
    count(state.groups.filter((it) => it.leader == node.id).length),
    count(node.requests_per_second),
    size(node.memory_bytes),
    size(node.disk_bytes),
    size(resources(node.id)?.disk_free_bytes),
    resources(node.id)?.cpu_percent == null ? "–" : `${count(resources(node.id).cpu_percent)} %`,
    node.clock_ahead_ms == null ? "–" : `${count(node.clock_ahead_ms)} ms`,
  ]);
  const heads = ["Node", "State", "Address", "Role", "Zone", "Replicas", "Groups led", "Requests/s", "Data in memory", "Disk", "Free", "CPU", "Clock offset"];
  show("nodes", table(heads, rows));
}

function showCluster(state) {
  document.title = `Kontiki, node ${state.node}`;
  show("identity", `node ${state.node} of cluster ${state.cluster}, version ${state.version}`);
  const clients = state.clients.filter(([name, active]) => active && name != "http");
  const figures = {
    "Keys on this node": count(state.keys),
    "Data in memory": size(state.memory_bytes),
    Disk: size(state.disk_bytes),
    Clients: clients.map(([name, active]) => `${count(active)} ${name}`).join(", ") || "0",
    "Lease policy": state.lease_policy,
    "Feature level": state.feature_level < state.feature_level_supported
      ? `${state.feature_level} of ${state.feature_level_supported}, until all nodes are upgraded` : state.feature_level,
    Uptime: duration(state.uptime_seconds),
  };
  showFigures(figures);
  // A node's state has only its own trouble. The others report theirs with the causes.
  const troubled = causes?.nodes.filter((it) => it.trouble && it.id != state.node) ?? [];
  const troubles = troubled.map((it) => ({ severe: true, text: `On node ${it.id}, ${it.trouble}.`, command: "kontiki status" }));
  showProblems([...state.problems, ...troubles], "Healthy: every node answers, and every slot is served.");
  showSlots(state);
  showGroups(state);
  showNodes(state);
}

// Slow commands, clients and the log. Each needs its own permission.

const quoted = (word) => (/^[^\s"]+$/.test(word) ? word : `"${word.replaceAll('"', '\\"')}"`);

const slowCommands = (commands) => table(
  ["Command", "Duration", "Time", "Client"],
  commands.map((it) => [
    element("code", { className: "text" }, it.arguments.map(quoted).join(" ")),
    duration(it.seconds), moment(it.at), it.address,
  ]),
  "No command has taken longer than slowlog-log-slower-than, by default 10 ms.");

const clients = (found) => [
  table(
    ["ID", "Protocol", "Address", "Name", "User", "Database", "Last command", "Idle", "Age"],
    found.clients.map((it) => [
      `${it.id}`, it.protocol, it.address ?? "–", styled("text", it.name || "–"), it.user ?? "–", count(it.database),
      it.command?.replace("|", " ") ?? "–", duration(it.idle_seconds), duration(it.age_seconds),
    ]),
    "No client is connected."),
  found.count > found.clients.length ? `${count(found.count - found.clients.length)} older clients are not shown.` : "",
];

const log = (events) => table(
  ["Time", "Level", "Message"],
  events.map((it) => [moment(it.at), styled(it.level == "ERROR" ? "bad" : "", it.level), styled("text", it.text)]),
  "Nothing was logged.");

// The causes of an incident, in the whole cluster.

const keyName = (it) => element("code", { className: "text", title: it.key }, `${it.database ? `db ${it.database}: ` : ""}${keyLabel(it.key)}`);

function showCauses() {
  const isHidden = causes.notes.length > 0;
  const none = (text) => (isHidden ? "None that you may see." : text);
  show("causes-note", causes.notes.join(" "));
  show("hot-keys", table(["Key", "Accesses/s"], causes.hot_keys.map((it) => [keyName(it), perSecond(it.per_minute / 60)]), none("No key stands out.")));
  show("search-state", causes.is_search_complete || isHidden ? "" : "found so far");
  show("large-keys", table(["Key", "Type", "Size"], causes.large_keys.map((it) => [keyName(it), it.type, size(it.bytes)]), none("No key was found.")));
  show("slowest", table(["Command", "Duration", "Node"], causes.slow_commands.map((it) => {
    const command = it.arguments.map(quoted).join(" ");
    const title = `${moment(it.at_ms / 1000)}: ${command}`;
    return [element("code", { className: "text", title }, command), duration(it.micros / 1e6), `${it.node}`];
  }), none("No command was slow.")));
  show("events", table(["Time", "Event"], causes.events.map((it) => [moment(it.at_ms / 1000), styled("text", it.text)])));
  show("errors", table(["Kind", "Protocol", "Count", "Latest"],
    causes.errors.map((it) => [it.kind, it.protocol, count(it.count), moment(it.last_ms / 1000)]), "No request has failed."));
}

// The query may wait for other nodes, so the rest of the page does not wait for it.
let isAsking = false;

async function askForCauses() {
  if (isAsking) return;
  isAsking = true;
  try {
    causes = await query("causes");
    showCauses();
  } catch (error) {
    causes = null;
    show("causes-note", `The hot keys, errors and events are not current: ${error.message}`);
  } finally {
    isAsking = false;
  }
}

// The key browser. Replies to superseded requests are dropped.

let [listing, reading] = [null, null];

function describe(value) {
  const expiry = value.ttl_ms == null ? "no expiry" : `expires in ${duration(value.ttl_ms / 1000)}`;
  const extent = value.columns ? `length ${count(value.length)}` : size(value.length);
  return `${value.type} of ${extent}; version ${value.version}; ${expiry}`;
}

// Indents a JSON object or array; other text stays as it is. Printing the parsed value instead would
// round large numbers and reorder keys.
function indented(text) {
  const json = text.replaceAll("\\x0d\n", "\n");
  try {
    if (!(JSON.parse(json) instanceof Object)) return text;
  } catch {
    return text;
  }
  let depth = 0;
  const newline = (change) => `\n${"  ".repeat(Math.min((depth += change), INDENT_MAX))}`;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token == "{" || token == "[") return token + newline(1);
    if (token == "}" || token == "]") return newline(-1) + token;
    return token == "," ? token + newline(0) : token == ":" ? ": " : token.trim();
  });
}

// The pages of the value that are loaded.
let pages = [];

function showPages() {
  const { columns, type } = pages[0];
  byId("json").hidden = true;
  const format = (text) => {
    const formatted = type == "stream" ? text.replace(/(?<=: )[{[].*$/gm, indented) : indented(text);
    if (formatted != text) byId("json").hidden = false;
    return byId("format").checked ? formatted : text;
  };
  show("value", columns
    ? table(columns, pages.flatMap((it) => it.rows ?? []).map((cells) => cells.map((it) => styled("text", format(it)))))
    : element("pre", {}, format(pages.map((it) => it.text).join(""))));
}
byId("format").onchange = showPages;

const consumerGroups = (found) => [
  table(
    ["Group", "Consumers", "Pending", "Lag", "Last delivered"],
    found.groups.map((it) => [styled("text", it.name), it.consumers, it.pending, it.lag || "–", it["last-delivered-id"]]),
    "This stream has none."),
  found.count > found.groups.length ? `${count(found.count - found.groups.length)} more groups are not shown.` : "",
];

async function showValue(title, parameters) {
  reading = parameters;
  const [box, more] = [byId("value"), byId("more-value")];
  const value = await query("key", parameters).catch((error) => ({ error }));
  const groups = value.type == "stream"
    && await query("consumer-groups", parameters).then(consumerGroups, (error) => [`Not shown: ${error.message}`]);
  if (reading != parameters) return;
  byId("stream").hidden = !groups;
  show("consumer-groups", ...(groups || []));
  const facts = element("p", { className: value.error ? "bad" : "muted" }, value.error?.message ?? describe(value));
  show("key-facts", element("h2", {}, title), facts);
  if (!parameters.cursor) {
    pages = [];
    box.hidden = byId("json").hidden = !!value.error;
    box.scrollTop = 0;
  }
  if (!value.error) {
    pages.push(value);
    showPages();
  }
  // A page that has failed can be requested again.
  const { cursor } = value.error ? parameters : value;
  more.hidden = cursor == null;
  more.onclick = () => showValue(title, { ...parameters, cursor });
  if (!parameters.cursor) byId("key").scrollIntoView({ block: "nearest" });
}

// Escapes the white space that one line cannot show, in the syntax of a prefix.
const escaped = (text) => [...new TextEncoder().encode(text)].map((it) => `\\x${it.toString(16).padStart(2, "0")}`).join("");
const keyLabel = (text) => text.replace(/[^\S ]|\u200b|^ | $/g, escaped) || '""';

function keyItem(key, database) {
  const label = keyLabel(key.text);
  const onclick = async ({ target, detail: clicks }) => {
    byId("key-list").querySelector("[aria-current]")?.removeAttribute("aria-current");
    target.ariaCurrent = "true";
    await showValue(label, { database, name: key.id });
    if (!clicks && document.activeElement == target) byId("value").focus();
  };
  return element("li", {}, element("button", { onclick, title: label }, label), element("small", {}, key.type));
}

async function listKeys(parameters) {
  listing = parameters;
  const [list, more] = [byId("key-list"), byId("more")];
  if (!parameters.cursor) list.replaceChildren();
  show("key-note", "Loading…");
  const page = await query("keys", parameters).catch((error) => ({ error, keys: [] }));
  if (listing != parameters) return;
  list.append(...page.keys.map((key) => keyItem(key, parameters.database)));
  const note = `Keys listed: ${count(list.children.length)}${page.cursor == null ? "" : " so far"}`;
  show("key-note", page.error ? styled("bad", page.error.message) : note);
  const { cursor } = page.error ? parameters : page;
  more.hidden = cursor == null;
  more.onclick = () => listKeys({ ...parameters, cursor });
}

const search = byId("search");
search.elements.database.append(...Array.from({ length: DATABASES }, (_, it) => new Option(`db ${it}`, it)));
search.elements.database.onchange = () => search.requestSubmit();
search.onsubmit = (event) => {
  event.preventDefault();
  const { database, prefix } = Object.fromEntries(new FormData(search));
  listKeys({ database, [/[*?[]/.test(prefix) ? "pattern" : "prefix"]: prefix });
};

// The arrow keys move through the list, and Escape returns to it from the value.
byId("key-list").onkeydown = (event) => {
  const item = event.target.closest("li");
  const next = { ArrowDown: item?.nextSibling, ArrowUp: item?.previousSibling }[event.key];
  if (!next) return;
  event.preventDefault();
  next.firstChild.focus();
};
byId("key").onkeydown = ({ key }) => key == "Escape" && byId("key-list").querySelector("[aria-current]")?.focus();

// A refused query may open the browser's password dialog, so it waits for the next visit.
let refused = new Set();
addEventListener("hashchange", () => (refused = new Set()));

async function showActivity() {
  const wanted = Object.entries({ slow: slowCommands, clients, log }).filter(([name]) => !refused.has(name));
  await Promise.all(wanted.map(async ([name, render]) => {
    if ((await showQuery(name, name, render))?.status == 401) refused.add(name);
  }));
}

poll(async (state) => {
  showCluster(state);
  askForCauses();
  if (view().name == "cluster") await showCharts();
  if (view().name == "activity") await showActivity();
  if (view().name == "keys" && !listing) search.requestSubmit();
}, "kontiki status");
