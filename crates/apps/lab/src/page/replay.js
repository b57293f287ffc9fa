// Replays recorded runs. The picture is a function of the chosen run and the virtual time, in
// microseconds. Recorded text reaches the page only as text nodes.
"use strict";

const byId = (id) => document.getElementById(id);
const CHAPTERS = JSON.parse(byId("data").textContent);

const SPEEDS = [4, 1, 0.25, 0.1, 0.025, 0.005];
const HUES = [0, 215, 30, 140, 285, 180, 340, 70];
const LOG_COLUMNS_MAX = 12;
const LISTED_MAX = 300; // events in the list at one time
const SHAPES_MAX = 1200; // messages or operations in the timeline
const LABELS_MAX = 10; // labelled messages in the network
const INSTANT = 2000; // the drawn duration of a message that takes no time
const LANE = 24;
const GUTTER = 92;

const ui = {
  chapter: 0, variant: 0, run: null, time: 0, span: 1, frame: null, listed: null,
  // Set by the controls: the selected node, the edits in flight, and a function that prolongs the run.
  selected: null, waits: 0, extend: () => false,
};

// Helpers

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}
const html = (tag, attributes, ...children) =>
  fill(document.createElement(tag), attributes, children);
const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS(byId("ring").namespaceURI, tag), attributes, children);
const line = (kind, x1, y1, x2, y2, ...children) =>
  svg("line", { class: kind, x1, y1, x2, y2 }, ...children);
const label = (kind, x, y, text) => svg("text", { class: kind, x, y }, text);
const tooltip = (text) => svg("title", {}, text);
const standingFor = (subject, shape) => Object.assign(shape, { subject });
const fate = (message) => (message.isLost ? "lost" : message.text.startsWith("Retransmission") ? "resent" : "");
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));
const seconds = (time) => (Math.floor(time / 1000) / 1000).toFixed(3);

// The number of items, which are in time order, up to and including a time.
function countUntil(items, time) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].at <= time) low = middle + 1;
    else high = middle;
  }
  return low;
}
const latest = (items, time) => items[countUntil(items, time) - 1];

// Decoding

function decode({ events, table, nodes, timers, ...rest }) {
  const run = { ...rest, notes: [], messages: [], cuts: [], operations: [] };
  run.nodes = nodes.map((name, node) => ({
    name, views: [], liveness: [], faults: [], timers: timers[node].map(([at, end]) => ({ at, end })),
  }));
  for (const [type, at, ...fields] of events) {
    if (type === "n") {
      const [kind, node, text] = fields;
      run.notes.push({ at, kind, text: table[text] });
      if (kind === "fault" && node !== null) run.nodes[node].faults.push(run.notes.at(-1));
    } else if (type === "m" && fields[1] !== null) {
      const [from, to, delay, isLost, text] = fields;
      run.messages.push({ at, from, to, delay, isLost, text: table[text] });
    } else if (type === "v") {
      const [node, lease, [role, facts, cells]] = fields;
      run.nodes[node].views.push({
        at, lease, role: table[role], facts: table[facts],
        cells: table[cells].map((cell) => table[cell]),
      });
    } else if (type === "l") {
      run.nodes[fields[0]].liveness.push({ at, state: fields[1] });
    } else if (type === "c") {
      run.cuts.push({ at, links: new Set(fields[0].map(String)) });
    } else if (type === "o") {
      const [called, node, status, texts] = fields;
      const [client, request, reply] = texts.map((text) => table[text]);
      const place = node === null ? "" : ` at ${nodes[node]}`;
      const text = `${request}${place} \u2192 ${reply}`;
      run.operations.push({ at, called, client, status, text });
      run.notes.push({ at, kind: "client", text: `${client}: ${text}` });
    }
  }
  if (run.violation) {
    run.notes.push({ at: run.end, kind: "violation", text: `Violated: ${run.violation.join(": ")}` });
  }
  const delays = run.messages.map((it) => it.delay).filter(Boolean).sort((a, b) => a - b);
  const usual = delays[delays.length >> 1] ?? INSTANT;
  for (const it of run.messages) it.until = it.at + (it.delay || usual);
  run.longest = Math.max(delays.at(-1) ?? 0, usual);
  run.clients = [...new Set(run.operations.map((it) => it.client))].sort();
  run.stories = run.notes.filter((it) => it.kind === "story");
  run.nodes.forEach((node) => (node.bands = bands(node, run.end)));
  const cells = table.filter((it) => Array.isArray(it) && typeof it[3] === "boolean");
  run.lastIndex = cells.reduce((last, [index]) => Math.max(last, index ?? 0), 0);
  return run;
}

function stateOf(node, time) {
  const state = latest(node.liveness, time)?.state ?? "not started";
  const view = latest(node.views, time) ?? { role: "", facts: [], cells: [], lease: 0 };
  const isRunning = state === "up" || state === "paused";
  const lease = isRunning ? Math.max(0, view.lease - time) : 0;
  const { at, end = 0 } = (state === "up" && latest(node.timers, time)) || {};
  const timer = end > time ? { left: end - time, whole: end - at } : null;
  return { ...view, isUp: state === "up", role: state === "up" ? view.role : state, lease, timer };
}

// The periods in which a node leads, is down, or holds a lease.
function bands(node, end) {
  const times = [0, ...[...node.views, ...node.liveness].map((it) => it.at)].sort((a, b) => a - b);
  const found = { leader: [], down: [], lease: [] };
  const add = (kind, from, to) => {
    const last = found[kind].at(-1);
    if (last?.[1] >= from) last[1] = to;
    else if (to > from) found[kind].push([from, to]);
  };
  times.forEach((at, index) => {
    const [state, next] = [stateOf(node, at), times[index + 1] ?? end];
    if (!state.isUp) add("down", at, next);
    if (state.role === "leader") add("leader", at, next);
    if (state.lease) add("lease", at, Math.min(next, at + state.lease));
  });
  return found;
}

function messagesBetween(from, to) {
  const { messages, longest } = ui.run;
  const sent = messages.slice(countUntil(messages, from - longest - 1), countUntil(messages, to));
  return sent.filter((it) => it.until > from);
}

// Panels

function drawNetwork(states) {
  const { run, time } = ui;
  const count = run.nodes.length;
  const places = run.nodes.map((_, index) => {
    const angle = (2 * Math.PI * index) / count - Math.PI / 2 - (count % 2 ? 0 : Math.PI / count);
    return count === 1 ? [220, 165] : [220 + 165 * Math.cos(angle), 165 + 132 * Math.sin(angle)];
  });
  const cuts = latest(run.cuts, time)?.links ?? new Set();
  const shapes = [];
  places.forEach(([x1, y1], from) => places.forEach(([x2, y2], to) => {
    // Each half of a line stands for the direction that leaves its node.
    const kind = cuts.has(`${from},${to}`) ? "cut" : "link";
    const half = (kind) => line(kind, x1, y1, (x1 + x2) / 2, (y1 + y2) / 2);
    const subject = { link: [from, to], isCut: kind === "cut" };
    if (from !== to) shapes.push(half(kind), standingFor(subject, half("grip")));
  }));
  const width = run.nodes.some((it) => it.name.length > 9) ? 108 : 86;
  states.forEach((state, index) => {
    const [x, y] = places[index];
    const box = { x: x - width / 2, y: y - 21, width, height: 42, rx: 9 };
    shapes.push(
      standingFor({ node: index },
        svg("rect", { class: `box ${state.role} ${index === ui.selected ? "selected" : ""}`, ...box })),
      label("name middle", x, y - 3, run.nodes[index].name),
      label("small middle", x, y + 12, state.role),
    );
    if (state.timer) {
      const left = (box.width * state.timer.left) / state.timer.whole;
      shapes.push(svg("rect", { class: "timer", x: box.x, y: y - 28, width: left, height: 4 }));
    }
    if (state.lease) {
      const left = (box.width * state.lease) / (state.lease + time - state.at);
      shapes.push(svg("rect", { class: "lease", x: box.x, y: y + 24, width: left, height: 4 }));
    }
  });
  const flying = messagesBetween(time, time).slice(0, SHAPES_MAX);
  const labelled = new Set();
  for (const it of flying) {
    const [[x1, y1], [x2, y2]] = [places[it.from], places[it.to]];
    const length = Math.hypot(x2 - x1, y2 - y1) || 1;
    const [dx, dy] = [(x2 - x1) / length, (y2 - y1) / length];
    const margin = Math.min(length / 3, (width / 2 + 8) / Math.abs(dx), 32 / Math.abs(dy));
    const part = ((time - it.at) / (it.until - it.at)) * (it.isLost ? 0.5 : 1);
    const along = margin + part * (length - 2 * margin);
    const [x, y] = [x1 + dx * along - dy * 6, y1 + dy * along + dx * 6];
    const transform = `translate(${x} ${y}) rotate(${(Math.atan2(dy, dx) * 180) / Math.PI})`;
    const dot = svg("path", { class: `dot ${fate(it)}`, d: "M8 0L-6 6V-6Z", transform }, tooltip(it.text));
    shapes.push(standingFor({ message: it }, dot));
    // A broadcast gets one label.
    const name = it.text.split(" ")[0];
    if (labelled.size < LABELS_MAX && !labelled.has(`${it.from} ${name}`)) {
      labelled.add(`${it.from} ${name}`);
      shapes.push(label("small middle halo", x, y + (dy < 0 ? -11 : 19), name));
    }
  }
  byId("ring").replaceChildren(...shapes);
}

function drawState(states) {
  const { nodes, lastIndex } = ui.run;
  const columns = clamp(lastIndex, 0, LOG_COLUMNS_MAX);
  const newest = Math.max(0, ...states.map((it) => it.cells.at(-1)?.[0] ?? 0));
  const first = Math.max(1, newest - columns + 1);
  const strip = (cells) => html("td", {}, html("div", {
    class: columns ? "cells aligned" : "cells", style: `--columns:${columns}`,
  }, ...cells));
  const cell = ([index, shade, text, isFinal]) => html("span", {
    class: isFinal ? "cell final" : "cell", title: text,
    style: `--hue:${HUES[shade % HUES.length]};${columns ? `grid-column:${index - first + 1}` : ""}`,
  }, columns ? (text ? `${text}\nterm ${shade}` : String(shade)) : text);
  const rows = states.map((state, at) => {
    const shown = state.cells.filter(([index]) => !columns || index >= first).map(cell);
    if (!shown.length && state.cells.length) {
      const text = `behind: its log ends at ${state.cells.at(-1)[0]}`;
      shown.push(html("small", { style: "grid-column:1/-1" }, text));
    }
    const lease = state.lease ? [`lease ${Math.ceil(state.lease / 1000)} ms`] : [];
    const timer = state.timer ? [`election in ${Math.ceil(state.timer.left / 1000)} ms`] : [];
    return html("tr", { class: state.isUp ? "" : "inactive" },
      html("th", { scope: "row" },
        html("b", {}, nodes[at].name), " ", html("span", { class: state.role }, state.role), " ",
        html("small", {}, [...state.facts, ...lease, ...timer].join(", "))),
      strip(shown));
  });
  if (columns) {
    const indexes = Array.from({ length: columns }, (_, at) => html("span", {}, `${first + at}`));
    const title = html("th", {}, html("small", {}, "log index"));
    rows.unshift(html("tr", { class: "indexes" }, title, strip(indexes)));
  }
  byId("nodes").replaceChildren(...rows);
  byId("key").textContent = columns
    ? "Entries show their command and term. Filled: committed, as far as this node knows."
      + (nodes.some((it) => it.timers.length) ? " The bar above a node is its election timer." : "")
      + (lastIndex > columns ? " Compacted entries are not shown." : "")
    : "Filled: stored, finished or acknowledged. Dashed: in progress, or a tombstone. \u00d72: sent twice.";
}

// The timeline's first time, and its pixels per microsecond.
function scale() {
  const from = clamp(ui.time - ui.span * 0.7, 0, ui.run.end - ui.span);
  return { from, zoom: Math.max(1, byId("lanes").clientWidth - GUTTER - 8) / ui.span };
}

function drawTimeline() {
  const { run, time, span } = ui;
  const { from, zoom } = scale();
  const to = from + span;
  const exact = (at) => GUTTER + (at - from) * zoom;
  const x = (at) => exact(clamp(at, from, to));
  const y = (lane) => 30 + lane * LANE;
  const names = [...run.nodes.map((it) => it.name), ...run.clients];
  const height = y(names.length) - 8;
  const bar = (kind, start, end, top, thickness, ...children) => svg("rect", {
    class: kind, x: x(start), width: Math.max(2, x(end) - x(start)), y: top, height: thickness,
  }, ...children);
  const shapes = [];
  const unit = 10 ** Math.ceil(Math.log10((60 / zoom) / 5));
  const step = [1, 2, 5, 10].map((it) => it * unit).find((it) => it * zoom >= 60);
  for (let at = Math.ceil(from / step) * step; x(at) < x(to) - 20; at += step) {
    shapes.push(label("small middle", x(at), 11, `${at / 1e6} s`));
  }
  run.nodes.forEach((node, lane) => {
    for (const [kind, periods] of Object.entries(node.bands)) {
      for (const [start, end] of periods.filter((it) => it[0] <= to && it[1] >= from)) {
        shapes.push(kind === "lease"
          ? bar(kind, start, end, y(lane) + 7, 3) : bar(`band ${kind}`, start, end, y(lane) - 7, 14));
      }
    }
  });
  names.forEach((name, lane) => shapes.push(
    line("link", x(from), y(lane), x(to), y(lane)), label("", 0, y(lane) + 4, name)));
  const messages = messagesBetween(from, to);
  const operations = run.operations.filter((it) => it.called <= to && it.at >= from);
  const isCrowded = Math.max(messages.length, operations.length) > SHAPES_MAX;
  byId("crowded").textContent = isCrowded ? "Zoom in to see messages and operations." : "";
  for (const it of isCrowded ? [] : messages) {
    const end = it.isLost ? (it.at + it.until) / 2 : it.until;
    const lane = (at) => it.from + ((it.to - it.from) * (at - it.at)) / (it.until - it.at);
    const [start, stop] = [clamp(it.at, from, to), clamp(end, from, to)];
    if (stop > start) {
      shapes.push(line(`arrow ${fate(it)}`,
        x(start), y(lane(start)), x(stop), y(lane(stop)), tooltip(it.text)));
    }
  }
  for (const it of isCrowded ? [] : operations) {
    const top = y(run.nodes.length + run.clients.indexOf(it.client)) - 8;
    shapes.push(bar(`operation ${it.status}`, it.called, it.at, top, 16, tooltip(it.text)));
    if (operations.length > LISTED_MAX) continue;
    const next = operations.find((other) => other.client === it.client && other.at > it.at);
    const room = (next ? x(next.called) : x(to)) - x(it.called);
    const width = it.text.length * 6.2;
    if (room > width) shapes.push(label("small halo", x(it.called) + 4, top + 12, it.text));
    else if (!next && operations.length < 5) {
      shapes.push(label("small halo", x(it.called) - width, top + 12, it.text));
    }
  }
  run.nodes.forEach((node, lane) => {
    for (const it of node.faults.filter((it) => it.at >= from && it.at <= to)) {
      const d = `M${x(it.at)} ${y(lane) - 6}l5 6l-5 6l-5 -6z`;
      shapes.push(svg("path", { class: "mark", d }, tooltip(it.text)));
    }
  });
  if (time < to) shapes.push(bar("future", time, to, 16, height));
  if (run.violation && to >= run.end) shapes.push(line("end", x(to), 16, x(to), height));
  shapes.push(line("now", x(time), 16, x(time), height));
  byId("lanes").setAttribute("height", height);
  byId("lanes").replaceChildren(...shapes);
}

function drawEvents() {
  const { notes, time, run } = ui;
  const passed = countUntil(notes, time);
  if (ui.listed === passed) return;
  ui.listed = passed;
  const now = notes[passed - 1]?.at;
  const first = clamp(passed - LISTED_MAX / 2, 0, notes.length - LISTED_MAX);
  const items = notes.slice(first, first + LISTED_MAX).map((it) => {
    const tense = it.at === now ? "current" : it.at > time ? "later" : "";
    const item = html("li", { class: `${it.kind} ${tense}` },
      html("time", {}, seconds(it.at)), html("span", {}, it.text));
    item.onclick = () => jump(it.at);
    return item;
  });
  const log = byId("log");
  log.replaceChildren(...items);
  log.scrollTop = (items[passed - first - 1]?.offsetTop ?? 0) - log.clientHeight / 2;
  const current = notes.slice(countUntil(notes, now - 1), passed).filter((it) => it.kind !== "story");
  const story = latest(run.stories, time);
  const shown = current.at(-1)?.kind === "violation" ? current.slice(-1) : current.slice(-3);
  byId("caption").replaceChildren(
    html("div", { class: "story" }, story?.text ?? ""),
    html("div", {}, ...shown.map((it) => html("span", { class: it.kind }, `${it.text} `))),
    passed ? "" : "Press Play, or step through the events with the arrow keys.");
}

function seek(time) {
  ui.time = clamp(Math.round(time), 0, ui.run.end);
  byId("slider").value = ui.time;
  byId("slider").setAttribute("aria-valuetext", `${seconds(ui.time)} seconds`);
  byId("clock").textContent = `${seconds(ui.time)} s`;
  const states = ui.run.nodes.map((node) => stateOf(node, ui.time));
  drawNetwork(states);
  drawState(states);
  drawTimeline();
  drawEvents();
}

// Controls

function pause() {
  cancelAnimationFrame(ui.frame);
  ui.frame = null;
  byId("play").textContent = "Play";
}

function togglePlay() {
  if (ui.frame !== null) return pause();
  if (ui.time >= ui.run.end && !ui.extend()) seek(0);
  byId("play").textContent = "Pause";
  let last = null;
  const advance = (now) => {
    // A hidden tab gets no frames, and must not skip ahead when it returns.
    if (!ui.waits) seek(ui.time + Math.min(100, now - (last ?? now)) * 1000 * byId("speed").value);
    last = now;
    if (ui.time < ui.run.end || ui.waits || ui.extend()) ui.frame = requestAnimationFrame(advance);
    else pause();
  };
  ui.frame = requestAnimationFrame(advance);
}

function jump(time) {
  pause();
  seek(time);
}

const forward = (items) => jump(items[countUntil(items, ui.time)]?.at ?? ui.run.end);
const back = (items) => jump(latest(items, ui.time - 1)?.at ?? 0);

function zoomBy(factor) {
  ui.span = clamp(Math.round(ui.span / factor), 1000, ui.run.end);
  drawTimeline();
}

function filterEvents() {
  const isRoutine = (it) => it.kind === "detail" || it.kind === "client";
  ui.notes = ui.run.notes.filter((it) => byId("details").checked || !isRoutine(it));
  ui.listed = null;
}

function toggleTheme() {
  const { style } = document.documentElement;
  const isDark = style.colorScheme
    ? style.colorScheme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  style.colorScheme = isDark ? "light" : "dark";
}

// Decodes the chosen run, and shows what does not depend on the time.
function load() {
  const chapter = CHAPTERS[ui.chapter];
  const run = (ui.run = decode(chapter.runs[ui.variant]));
  document.title = byId("title").textContent = chapter.title;
  byId("chapters").value = ui.chapter;
  byId("about").replaceChildren(chapter.about,
    ...(chapter.safeguard ? [" ", html("b", {}, "Safeguard: "), chapter.safeguard] : []));
  byId("setup").textContent = run.setup + (run.isTruncated ? " The recording is incomplete." : "");
  byId("runs").hidden = byId("safeguard-key").hidden = chapter.runs.length < 2;
  [...byId("runs").children].forEach((it, at) => it.setAttribute("aria-pressed", at === ui.variant));
  byId("verdict").className = run.violation ? "verdict bad" : "verdict good";
  byId("verdict").replaceChildren(...(run.violation
    ? [html("b", {}, `Violated at ${seconds(run.end)} s: ${run.violation[0]}: `), run.violation[1]]
    : [html("b", {}, "The invariants hold. "), run.held]));
  if (chapter.goal) {
    const { lesson, missing } = chapter.goal;
    byId("verdict").className = lesson ? "verdict good" : "verdict";
    byId("verdict").replaceChildren(html("b", {}, lesson ? "Solved. " : "Not solved yet. "),
      lesson ?? `${missing} ${byId("verdict").textContent}`);
  }
  const marks = new Set(run.notes.filter((it) => ["story", "fault", "violation"].includes(it.kind))
    .map((it) => `${it.kind} ${((100 * it.at) / run.end).toFixed(1)}`));
  byId("marks").replaceChildren(...[...marks].map((it) => it.split(" "))
    .map(([kind, left]) => html("i", { class: kind, style: `left:${left}%` })));
  byId("slider").max = run.end;
}

function show(chapterAt, variant, time = 0) {
  pause();
  const chapter = CHAPTERS[chapterAt];
  ui.chapter = chapterAt;
  ui.variant = clamp(variant, 0, chapter.runs.length - 1);
  load();
  const { run } = ui;
  byId("speed").value = SPEEDS.find((speed) => run.end / speed >= 15e6) ?? SPEEDS.at(-1);
  byId("details").checked = chapter.runs.length > 1 || "actions" in chapter || run.notes.length <= 100;
  ui.span = clamp(Math.round((run.end * 250) / (run.messages.length || 1)), 1, run.end);
  filterEvents();
  seek(time);
}

// A link such as `page.html#figure-8/with/1.5` opens that run at that second.
function followLink() {
  const [name, variant, time] = location.hash.slice(1).split("/");
  const chapter = Math.max(0, CHAPTERS.findIndex((it) => it.name === name));
  show(chapter, Number(variant === "with"), time === "end" ? Infinity : Number(time) * 1e6 || 0);
}

function onKey(event) {
  const { key, target } = event;
  const isTaken = target.matches?.("select, form input") || (key === " " && target.matches?.("button, #details"));
  if (isTaken || event.ctrlKey || event.metaKey || event.altKey) return;
  const steps = event.shiftKey ? ui.run.messages : ui.notes;
  const action = {
    " ": togglePlay,
    arrowright: () => forward(steps),
    arrowleft: () => back(steps),
    home: () => jump(0),
    end: () => jump(ui.run.end),
    "+": () => zoomBy(2),
    "=": () => zoomBy(2),
    "-": () => zoomBy(0.5),
    s: byId("runs").hidden ? undefined : () => show(ui.chapter, 1 - ui.variant, ui.time),
    t: toggleTheme,
  }[key.toLowerCase()];
  if (action) {
    event.preventDefault();
    action();
  }
}

byId("chapters").hidden = CHAPTERS.length < 2;
byId("chapters").append(...CHAPTERS.map((it, value) => html("option", { value }, it.name)));
byId("chapters").onchange = (event) => show(Number(event.target.value), 0);
["Without the safeguard", "With the safeguard"].forEach((text, variant) => {
  const button = html("button", {}, text);
  button.onclick = () => show(ui.chapter, variant, ui.time);
  byId("runs").append(button);
});
byId("speed").append(...SPEEDS.map((value) =>
  html("option", { value }, value >= 1 ? `${value}\u00d7 speed` : `1/${1 / value} speed`)));
byId("play").onclick = togglePlay;
byId("forward").onclick = () => forward(ui.notes);
byId("back").onclick = () => back(ui.notes);
byId("in").onclick = () => zoomBy(2);
byId("out").onclick = () => zoomBy(0.5);
byId("theme").onclick = toggleTheme;
byId("slider").oninput = (event) => jump(Number(event.target.value));
byId("details").onchange = () => {
  filterEvents();
  drawEvents();
};
byId("lanes").onclick = (event) => {
  const { from, zoom } = scale();
  jump(from + (event.clientX - byId("lanes").getBoundingClientRect().left - GUTTER) / zoom);
};
addEventListener("keydown", onKey);
addEventListener("resize", drawTimeline);
onhashchange = followLink;
followLink();
