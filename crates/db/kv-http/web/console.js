// The console of a database node.

import {
  byId, count, duration, element, moment, plot, poll, query, show, showFigures, showProblems, showQuery,
  size, styled, sum, table, view,
} from "./common.js";

const DATABASES = 16;
const INDENT_MAX = 32;

// A large cluster lists this many rows unless all are wanted, and asks its nodes for causes this often.
const ROWS_MAX = 8;
const MIGRATIONS_MAX = 3;
const LARGE_CAUSES_PERIOD_MS = 5000;
// Beyond this many, tiles are too small for their ids.
const LABELLED_TILES_MAX = 128;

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

async function showCharts(state) {
  const [seconds, at] = [+byId("period").value, performance.now()];
  if (charts?.seconds != seconds || at - charts.at > Math.min(charts.step, 10) * 1000) {
    charts = { ...(await query("charts", { seconds })), seconds, at };
  }
  for (const [id, [format, names]] of Object.entries(CHARTS)) {
    const line = (chart, name, number) => ({
      name,
      points: charts.lines.find((it) => it.chart == chart && it.line == number)?.values.map((it, nth) => [nth * charts.step, it]) ?? [],
    });
    const ofNodes = () => (state.is_large
      ? [line(id, "this node", state.node), line(`all ${id}`, "highest", 1), line(`all ${id}`, "mean", 0)]
      : charts.lines.filter((it) => it.chart == id).map((it) => line(id, `node ${it.line}`, it.line)));
    plot(id, names?.map((name, number) => line(id, name, number)) ?? ofNodes(), format, charts.seconds);
  }
}

function showSlots({ groups, migrations, is_large }) {
  const runs = groups.flatMap(({ id, ranges }) => ranges.map(([first, last]) => ({ id, first, last })));
  runs.sort((a, b) => a.first - b.first);
  show("slots", ...runs.map(({ id, first, last }) =>
    element("div", { title: `group ${id}: slots ${first}-${last}`, style: { flexGrow: last - first + 1, background: colour(id) } },
      last - first > 3000 ? `group ${id}` : last - first > 600 ? `${id}` : "")));
  const listed = is_large ? migrations.slice(0, MIGRATIONS_MAX) : migrations;
  const others = migrations.length > listed.length ? `Slots are leaving ${count(migrations.length)} groups in all. ` : "";
  const note = element("p", { className: "muted" }, others, "Until a copy is complete, its keys count in both groups.");
  show("migrations", ...listed.map((it) => {
    const total = it.slots_moved + it.slots_left;
    const left = it.seconds_left == null ? "" : `, about ${duration(it.seconds_left)} left`;
    const bytes = it.bytes_moved + it.bytes_left;
    return element("p", {}, element("progress", { value: bytes ? it.bytes_moved / bytes : it.slots_moved / total }),
      `Migrating ${count(total)} slots from group ${it.from} to ${it.to.join(", ")}: `,
      `${size(it.bytes_moved)} of about ${size(bytes)}, ${size(it.bytes_per_second)}/s${left}`);
  }), migrations.length ? note : "");
}

// The condition of each node and group: 2 is a failure, 1 a warning, and 0 is healthy.
function assess(state) {
  const down = new Set(state.members.filter((it) => !it.live).map((it) => it.id));
  const reported = new Map(causes?.nodes.map((it) => [it.id, it]));
  return {
    down,
    reported,
    ofNode: (node) => (down.has(node.id) ? 2 : reported.get(node.id)?.trouble ? 1 : 0),
    ofGroup: (group) => (group.leader == null ? 2 : group.nodes.some((it) => down.has(it)) ? 1 : 0),
  };
}

// One tile for each node or group of a large cluster, and the number in each condition.
function showTiles(kind, items, condition, names) {
  const conditions = items.map(condition);
  const counts = names.map((name, level) => [conditions.filter((it) => it == level).length, name]);
  show(`${kind}-counts`, counts.filter(([number]) => number).map(([number, name]) => `${count(number)} ${name}`).join(", "));
  const isLabelled = items.length <= LABELLED_TILES_MAX;
  byId(`${kind}-tiles`).classList.toggle("dense", !isLabelled);
  show(`${kind}-tiles`, ...items.map(({ id }, nth) =>
    element("span", { className: `level-${conditions[nth]}`, title: `${kind} ${id}: ${names[conditions[nth]]}` }, isLabelled ? `${id}` : "")));
}

// The rows of a table. A large cluster begins with the worst, and lists all only on request.
function listed(state, id, items, compare) {
  const all = byId(`all-${id}`);
  all.parentElement.hidden = !state.is_large;
  return state.is_large ? items.toSorted(compare).slice(0, all.checked ? Infinity : ROWS_MAX) : items;
}

function showGroups(state, { down, ofGroup }) {
  // A new leader knows nothing of the log of a node that is down.
  const isDown = (node) => down.has(node);
  const lag = (group) => Math.max(0, ...group.lags.map((it) => it[1]));
  const rows = listed(state, "groups", state.groups, (a, b) => ofGroup(b) - ofGroup(a) || lag(b) - lag(a)).map((group) => {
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

function showNodes(state, { reported, ofNode }) {
  const resources = (id) => reported.get(id);
  const tally = (ids) => ids.reduce((counts, id) => counts.set(id, (counts.get(id) ?? 0) + 1), new Map());
  const [replicas, led] = [tally(state.groups.flatMap((it) => it.nodes)), tally(state.groups.map((it) => it.leader))];
  const compare = (a, b) => ofNode(b) - ofNode(a) || (b.requests_per_second ?? 0) - (a.requests_per_second ?? 0);
  const rows = listed(state, "nodes", state.members, compare).map((node) => [
    `${node.id}${node.id == state.node ? " (this node)" : ""}`,
    element("span", { className: node.live ? "good" : "bad" }, node.live ? "up" : "down"),
    node.address ?? "–",
    node.voter ? "voter" : node.standby ? "standby" : "learner",
    node.zone ?? "–",
    count(replicas.get(node.id) ?? 0),
    count(led.get(node.id) ?? 0),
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
  if (state.is_large && troubles.length > 1) {
    troubles.splice(1);
    troubles[0].text = `${count(troubled.length)} other nodes report a problem. For example: ${troubles[0].text}`;
  }
  showProblems([...state.problems, ...troubles], "Healthy: every node answers, and every slot is served.");
  const assessed = assess(state);
  byId("overview").hidden = !state.is_large;
  if (state.is_large) {
    showTiles("node", state.members, assessed.ofNode, ["healthy", "with a problem", "down"]);
    showTiles("group", state.groups, assessed.ofGroup, ["healthy", "with a replica down", "without a leader"]);
  }
  showSlots(state);
  showGroups(state, assessed);
  showNodes(state, assessed);
  byId("all-groups").onchange = byId("all-nodes").onchange = () => showCluster(state);
}

// Slow commands, clients and the log. Each needs its own permission.

const quoted = (word) => (/^[^\s"]+$/.test(word) ? word : `"${word.replaceAll('"', '\\"')}"`);

const slowCommands = (commands) => table(
  ["Command", "Duration", "Time", "User", "Client"],
  commands.map((it) => [
    element("code", { className: "text" }, it.arguments.map(quoted).join(" ")),
    duration(it.seconds), moment(it.at), it.user, it.address,
  ]),
  "No command has taken longer than slowlog-log-slower-than, by default 10 ms.");

const blocked = (client) => (client.overdue_seconds == null ? duration(client.blocked_seconds)
  : styled("bad", `${duration(client.overdue_seconds)} past its timeout`));

const clients = (found) => [
  table(
    ["ID", "Protocol", "Address", "Name", "User", "Database", "Last command", "Blocked", "Idle", "Age"],
    found.clients.map((it) => [
      `${it.id}`, it.protocol, it.address ?? "–", styled("text", it.name || "–"), it.user ?? "–", count(it.database),
      it.command?.replace("|", " ") ?? "–", blocked(it), duration(it.idle_seconds), duration(it.age_seconds),
    ]),
    "No client is connected."),
  found.count > found.clients.length ? `${count(found.count - found.clients.length)} older clients are not shown.` : "",
];

const databases = (loads) => table(
  ["Database", "Keys", "Commands", "Errors"],
  loads.map((it) => [`db ${it.database}`, count(it.keys), count(it.commands), count(it.errors)]),
  "No database is in use.");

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
  show("slowest", table(["Command", "Duration", "User", "Node"], causes.slow_commands.map((it) => {
    const command = it.arguments.map(quoted).join(" ");
    const title = `${moment(it.at_ms / 1000)}: ${command}`;
    return [element("code", { className: "text", title }, command), duration(it.micros / 1e6), it.user, `${it.node}`];
  }), none("No command was slow.")));
  show("events", table(["Time", "Event"], causes.events.map((it) => [moment(it.at_ms / 1000), styled("text", it.text)])));
  show("errors", table(["Kind", "Protocol", "Count", "Latest"],
    causes.errors.map((it) => [it.kind, it.protocol, count(it.count), moment(it.last_ms / 1000)]), "No request has failed."));
}

// The query may wait for other nodes, so the rest of the page does not wait for it.
let [isAsking, askedAt] = [false, -Infinity];

async function askForCauses({ is_large, at }) {
  if (isAsking || (is_large && at - askedAt < LARGE_CAUSES_PERIOD_MS)) return;
  [isAsking, askedAt] = [true, at];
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
  const wanted = Object.entries({ slow: slowCommands, databases, clients, log }).filter(([name]) => !refused.has(name));
  await Promise.all(wanted.map(async ([name, render]) => {
    if ((await showQuery(name, name, render))?.status == 401) refused.add(name);
  }));
}

poll(async (state) => {
  showCluster(state);
  askForCauses(state);
  if (view().name == "cluster") await showCharts(state);
  if (view().name == "activity") await showActivity();
  if (view().name == "keys" && !listing) search.requestSubmit();
}, "kontiki status");
