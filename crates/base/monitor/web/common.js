// What all consoles share. Data reaches a page only as text nodes and element properties.

const PERIOD_MS = 1000;
const TIMEOUT_MS = 8000;
const SAMPLES_MAX = 120;

export const byId = (id) => document.getElementById(id);
export const count = (number) => (number == null ? "–" : Math.round(number).toLocaleString("en"));
export const sum = (numbers) => numbers.reduce((total, it) => total + it, 0);
export const styled = (className, text) => element("span", { className }, text);

export function element(tag, properties, ...children) {
  const { style, ...rest } = properties;
  const made = Object.assign(document.createElement(tag), rest);
  Object.assign(made.style, style);
  made.append(...children);
  return made;
}

// Leaves unchanged content alone, so that selections and screen readers are not disturbed.
// The keyboard focus returns to the element with the same id.
export function show(id, ...children) {
  const [target, next, focused] = [byId(id), byId(id).cloneNode(), document.activeElement];
  next.append(...children);
  if (next.isEqualNode(target)) return;
  target.replaceChildren(...next.childNodes);
  if (focused?.id && !focused.isConnected) byId(focused.id)?.focus({ preventScroll: true });
}

export const row = (cells, tag = "td") => element("tr", {}, ...cells.map((it) => element(tag, {}, it)));

export function table(heads, rows, empty) {
  if (empty && !rows.length) return element("p", { className: "muted" }, empty);
  return element("table", {}, row(heads, "th"), ...rows.map((cells) => row(cells)));
}

export function size(bytes) {
  if (bytes == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${(bytes / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds) {
  if (seconds == null) return "–";
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"], [1e-3, "ms"], [1e-6, "µs"]];
  const [length, unit] = units.find(([length]) => seconds >= length) ?? [1, "s"];
  return `${+(seconds / length).toFixed(seconds < 10 * length ? 1 : 0)} ${unit}`;
}

// The local time, with the date unless it is today.
export function moment(seconds) {
  const date = new Date(seconds * 1000);
  const isToday = date.toDateString() == new Date().toDateString();
  return isToday ? date.toLocaleTimeString("sv") : date.toLocaleString("sv");
}

export async function query(name, parameters = {}) {
  // Not `location.href`, because fetch refuses an address that carries a password.
  const address = new URL(`console/${name}?${new URLSearchParams(parameters)}`, location.origin + location.pathname);
  // Other queries may wait for the user to type a password.
  const signal = ["state", "charts"].includes(name) ? AbortSignal.timeout(TIMEOUT_MS) : null;
  const response = await fetch(address, { signal }).catch((cause) => {
    throw new Error("the server does not answer. It may be down, frozen or unreachable.", { cause });
  });
  if (!response.ok) {
    const text = (await response.text()).trim() || `HTTP ${response.status} ${response.statusText}`;
    throw Object.assign(new Error(text), { status: response.status });
  }
  return response.json();
}

// Fills an element from a query that may be refused although the rest of the page works.
// Returns the error, if any.
export async function showQuery(id, name, render, parameters) {
  try {
    show(id, ...[render(await query(name, parameters))].flat());
    return null;
  } catch (error) {
    show(id, element("p", { className: "muted" }, `Not shown: ${error.message}`));
    return error;
  }
}

export function showFigures(figures) {
  show("figures", ...Object.entries(figures).map(([name, value]) =>
    element("div", {}, element("dt", {}, name), element("dd", {}, value))));
}

export function showProblems(problems, healthy) {
  const words = (text) => text.split("`").map((it, nth) => (nth % 2 ? element("code", {}, it) : it));
  const box = ({ severe, text, command }) =>
    element("div", { className: severe ? "problem severe" : "problem" }, ...words(text), element("code", {}, command));
  show("problems", ...(problems.length ? problems.map(box) : [element("div", { className: "problem none" }, healthy)]));
}

// Charts. A line is `{ name, points }`. A point is `[age in seconds, value]`, the newest first; a null
// value leaves a gap.

const TICKS_SECONDS = [30, 120, 900, 21600];

const lineColour = (nth) => ["var(--first)", "var(--second)", "var(--good)"][nth]
  ?? `light-dark(oklch(0.48 0.15 ${nth * 107}), oklch(0.8 0.12 ${nth * 107}))`;

// The top of an axis: a round number, in the unit that `format` shows.
function ceiling(highest, format) {
  if (format == size) return 2 ** Math.ceil(Math.log2(Math.max(2, highest)));
  const power = 10 ** Math.floor(Math.log10(highest || 1));
  return [1, 2, 4, 6, 8, 10].map((it) => it * power).find((it) => it >= highest);
}

// Round local times within the last `seconds`, each with its position from 0 to 1.
function timeTicks(seconds) {
  const [now, step] = [Date.now() / 1000, TICKS_SECONDS.find((it) => seconds / it <= 5)];
  const ticks = [];
  for (let age = (now - new Date().getTimezoneOffset() * 60) % step; age < seconds; age += step) {
    const time = new Date(Math.round(now - age) * 1000).toLocaleTimeString("sv");
    ticks.push({ at: 1 - age / seconds, text: step < 60 ? time : time.slice(0, 5) });
  }
  return ticks;
}

// Draws the last `seconds`. The legend has the latest values, or those under the pointer.
export function plot(id, lines, format, seconds) {
  const highest = Math.max(0, ...lines.map(({ points }) => Math.max(...points.map((it) => it[1]))));
  const [top, ticks, box] = [ceiling(highest, format), timeTicks(seconds), byId(id)];
  const legend = element("p", { className: "legend" });
  const showLegend = () => legend.replaceChildren(...lines.map(({ name, points }, nth) => {
    const value = points.find(([age]) => age >= (box.age ?? 0))?.[1];
    return element("span", { style: { color: lineColour(nth) } }, element("b", {}, format(value)), ` ${name}`);
  }), styled("muted", box.age ? moment(Date.now() / 1000 - box.age) : highest ? `peak ${format(highest)}` : ""));
  showLegend();
  const canvas = element("canvas", {});
  box.onpointermove = box.onpointerleave = ({ target, offsetX }) => {
    box.age = target == canvas ? (1 - offsetX / canvas.clientWidth) * seconds : 0;
    showLegend();
  };
  box.replaceChildren(legend, element("div", { className: "plot", ariaHidden: "true" },
    element("div", { className: "y-axis" }, ...[top, top / 2, 0].map((it) => styled("", format(it)))),
    canvas,
    element("div", { className: "x-axis" },
      ...ticks.map(({ at, text }) => element("span", { style: { left: `${at * 100}%` } }, text)))));
  const [width, height] = [canvas.clientWidth, canvas.clientHeight];
  [canvas.width, canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  context.fillStyle = "#8883";
  for (const y of [2, height / 2, height - 2]) context.fillRect(0, y, width, 1);
  for (const { at } of ticks) context.fillRect(at * width, 2, 1, height);
  lines.forEach(({ points }, nth) => {
    const strokeStyle = getComputedStyle(legend.children[nth]).color;
    Object.assign(context, { strokeStyle, lineWidth: 2, lineJoin: "round", lineCap: "round" });
    context.beginPath();
    points.forEach(([age, value], at) => {
      const [x, y] = [width * (1 - age / seconds), height - 2 - ((height - 4) * value) / top];
      if (value == null) return;
      // A line starts with a short dash, so that a sample between two gaps is visible.
      if (points[at - 1]?.[1] == null) context.moveTo(x - 2, y);
      context.lineTo(x, y);
    });
    context.stroke();
  });
}

// A chart of the page's own samples of the last two minutes. A sample has one value for each name.

const histories = {};

export function chart(id, names, format, sample) {
  const [samples, now] = [(histories[id] ??= []), performance.now() / 1000];
  if (sample) samples.unshift(Object.assign(sample, { at: now }));
  samples.splice(SAMPLES_MAX);
  const lines = names.map((name, nth) => ({ name, points: samples.map((it) => [now - it.at, it[nth]]) }));
  plot(id, lines, format, (SAMPLES_MAX * PERIOD_MS) / 1000);
}

// The growth of a counter per second. One that fell was reset by a restart.
export const rate = (state, before, counter) =>
  (Math.max(0, counter(state) - counter(before)) * 1000) / (state.at - before.at);

// Views are named by the address's fragment: `#keys`, or `#jobs/ARGUMENT`.

const links = [...document.querySelectorAll('nav a[href^="#"]')];

export function view() {
  const [name, argument] = location.hash.split("/");
  const link = links.find((it) => it.hash == name) ?? links[0];
  return { name: link.hash.slice(1), argument };
}

function navigate() {
  for (const link of links) {
    const isCurrent = link.hash == `#${view().name}`;
    byId(`${link.hash.slice(1)}-view`).hidden = !isCurrent;
    link.ariaCurrent = isCurrent ? "page" : null;
  }
}

// Calls `render(state, before)` once a second while the page is visible, and when the view changes.
// `command` tells more if the state cannot be had.
export async function poll(render, command) {
  let [before, wake] = [null, () => {}];
  addEventListener("hashchange", () => [navigate(), wake()]);
  navigate();
  for (;;) {
    const woken = new Promise((resolve) => (wake = resolve));
    try {
      if (!document.hidden) {
        const state = { ...(await query("state")), at: performance.now() };
        document.body.classList.remove("stale");
        await render(state, before);
        before = state;
      }
    } catch (error) {
      document.body.classList.add("stale");
      showProblems([{ severe: true, text: `The state cannot be read: ${error.message}`, command }]);
    }
    setTimeout(wake, PERIOD_MS);
    await woken;
  }
}
