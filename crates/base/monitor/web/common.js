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
  const signal = name == "state" ? AbortSignal.timeout(TIMEOUT_MS) : null;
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

// Charts of the last two minutes. A point has one value for each name; null leaves a gap.

const histories = {};

export function chart(id, names, format, point) {
  const [points, now] = [(histories[id] ??= []), performance.now()];
  if (point) points.push(Object.assign(point, { at: now }));
  while (points.length && now - points[0].at > SAMPLES_MAX * PERIOD_MS) points.shift();
  const highest = Math.max(0, ...points.flat());
  const latest = names.map((name, nth) =>
    element("span", { className: `series-${nth}` }, element("b", {}, format(points.at(-1)?.[nth])), ` ${name}`));
  const peak = styled("muted", highest ? `peak ${format(highest)} in 2 min` : "");
  const canvas = element("canvas", { ariaHidden: "true" });
  byId(id).replaceChildren(element("p", { className: "legend" }, ...latest, peak), canvas);
  const [width, height] = [canvas.clientWidth, canvas.clientHeight];
  [canvas.width, canvas.height] = [width * devicePixelRatio, height * devicePixelRatio];
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  context.fillStyle = "#8883";
  for (const y of [2, height / 2, height - 2]) context.fillRect(0, y, width, 1);
  const step = width / Math.max(now - (points[0]?.at ?? now), 30 * PERIOD_MS);
  latest.forEach((label, nth) => {
    Object.assign(context, { strokeStyle: getComputedStyle(label).color, lineWidth: 2, lineJoin: "round", lineCap: "round" });
    context.beginPath();
    points.forEach((point, at) => {
      const [x, y] = [width - (now - point.at) * step, height - 2 - ((height - 4) * point[nth]) / (highest || 1)];
      if (point[nth] == null) return;
      // A line starts with a short dash, so that a sample between two gaps is visible.
      if (points[at - 1]?.[nth] == null) context.moveTo(x - 2, y);
      context.lineTo(x, y);
    });
    context.stroke();
  });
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
