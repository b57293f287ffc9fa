
// The controls of `--serve`. Each one edits the script, which the server then runs from its start.

const EXTENSION_SECONDS = 20;

const scriptOf = (actions = CHAPTERS[0].actions) =>
  CHAPTERS[0].settings + actions.map((it) => `${it}\n`).join("");
const nameOf = (node) => ui.run.nodes[node].name.replaceAll(" ", "");
const notify = (kind, text) => byId("notice").replaceChildren(html("span", { class: kind }, text));

// Edits are sent one at a time, so that each builds on the one before. Playback waits for them.
let edits = Promise.resolve();

// `isNew` replaces the run instead of changing it. A script that is refused changes nothing.
function submit(script, isNew = false) {
  ui.waits++;
  edits = edits.then(async () => {
    const response = await fetch("run", { method: "PUT", body: script() }).catch((cause) => {
      throw new Error("the server does not answer: start `kontiki sim` with --serve again", { cause });
    });
    if (!response.ok) throw new Error(await response.text());
    CHAPTERS[0] = await response.json();
    history.replaceState(null, "", `#${new URLSearchParams({ run: scriptOf() })}`);
    notify("", "");
    if (isNew) return begin();
    ui.variant = Math.min(ui.variant, CHAPTERS[0].runs.length - 1);
    load();
    showNodes();
    showActions();
    filterEvents();
    seek(ui.time);
  }).catch((error) => {
    pause();
    notify("violation", `Not done: ${isNew ? error.message : error.message.replace(/^line \d+: /, "")}`);
  }).finally(() => ui.waits--);
}

const act = (words, time = ui.time) => submit(() => `${scriptOf()}${time / 1e6} ${words.join(" ")}\n`);

function showActions() {
  byId("actions").replaceChildren(...CHAPTERS[0].actions.map((action) => {
    const go = html("button", { title: "Go to this moment" }, action);
    const remove = html("button", { "aria-label": `Remove ${action}`, title: "Remove" }, "\u00d7");
    go.onclick = () => jump(parseFloat(action) * 1e6);
    remove.onclick = () => submit(() =>
      scriptOf(CHAPTERS[0].actions.filter((_, at, all) => at !== all.lastIndexOf(action))));
    return html("li", {}, go, remove);
  }));
}

function select(node) {
  byId("node").selectedIndex = ui.selected = node;
  if (byId("peer").selectedIndex === node) byId("peer").selectedIndex = (node + 1) % ui.run.nodes.length;
  seek(ui.time);
}

// An action can add a node, so the lists are rebuilt. They keep their choice if it still exists.
function showNodes() {
  for (const id of ["node", "peer"]) {
    const { value } = byId(id);
    byId(id).replaceChildren(...ui.run.nodes.map((it, at) =>
      Object.assign(html("option", { value: nameOf(at) }, it.name), { selected: nameOf(at) === value })));
  }
  ui.selected = byId("node").selectedIndex;
}

function begin() {
  show(0, 0);
  showNodes();
  const { requests, hasLinks } = CHAPTERS[0];
  byId("request").value = requests[0] ?? "";
  byId("examples").textContent = `Requests: ${requests.join("; ")}.`;
  byId("request").form.hidden = byId("examples").hidden = !requests.length;
  for (const control of document.querySelectorAll("#act .links")) control.hidden = !hasLinks;
  showActions();
  // Clients send their requests to a router, if the system has one.
  select(Math.max(0, ui.run.nodes.findIndex((it) => it.name === "router")));
  byId("bug").replaceChildren(html("option", { value: "" }, "none"),
    ...CHAPTERS[0].bugs.map((value) => html("option", { value }, value)));
  byId("bug").value = CHAPTERS[0].bug ?? "";
}

// A script names a message by its place among the next arrivals on its link. One that takes no time
// is dropped just before it is sent.
function drop(message) {
  const time = message.delay ? ui.time : Math.max(0, message.at - 1);
  const arrivals = ui.run.messages.filter((it) => it.from === message.from && it.to === message.to
    && it.delay !== null && it.at + it.delay > time);
  act(["drop", nameOf(message.from), nameOf(message.to), arrivals.indexOf(message) + 1], time);
}

function followSharedLink() {
  const script = new URLSearchParams(location.hash.slice(1)).get("run");
  if (script) submit(() => script, true);
}

ui.extend = () => {
  const [end, { secondsMax }] = [Math.ceil(ui.run.end / 1e6), CHAPTERS[0]];
  if (ui.run.violation || end >= secondsMax) return false;
  submit(() => `${scriptOf()}until ${Math.min(end + EXTENSION_SECONDS, secondsMax)}\n`);
  return true;
};

// Not `click`, because playback replaces the shape before the button is released.
byId("ring").onpointerdown = ({ button, target: { subject = {} } }) => {
  const { node, link, isCut, message } = button === 0 ? subject : {};
  if (node !== undefined) select(node);
  if (!CHAPTERS[0].hasLinks) return;
  if (link) act([isCut ? "heal" : "cut", ...link.map(nameOf)]);
  if (message && !message.isLost) drop(message);
};
for (const button of document.querySelectorAll("button[data-verb]")) {
  const nodes = "link" in button.dataset ? ["node", "peer"] : ["node"];
  button.onclick = () => act([button.dataset.verb, ...nodes.map((id) => byId(id).value)]);
}
for (const form of document.forms) {
  form.onsubmit = (event) => {
    event.preventDefault();
    act([form.dataset.verb, byId("node").value, form.elements[0].value]);
  };
}
byId("node").onchange = (event) => select(event.target.selectedIndex);
byId("bug").onchange = ({ target: { value } }) =>
  submit(() => (value ? `bug ${value}\n` : `system ${CHAPTERS[0].system}\n`), true);
byId("heal").onclick = () => act(["heal"]);
byId("save").onclick = () => {
  const download = `${CHAPTERS[0].name}.txt`;
  html("a", { download, href: `data:text/plain;charset=utf-8,${encodeURIComponent(scriptOf())}` }).click();
  notify("", `Replay it with: kontiki sim replay ${download}`);
};
byId("open").onclick = () => byId("file").click();
byId("file").onchange = ({ target }) => {
  const [file] = target.files;
  if (file) submit(() => file, true);
  target.value = "";
};
byId("share").onclick = () => {
  const link = new URL(`#${new URLSearchParams({ run: scriptOf() })}`, location).href;
  navigator.clipboard.writeText(link).then(
    () => notify("", "Copied. The link opens this run wherever `kontiki sim` serves on this port."),
    () => notify("", link));
};
onhashchange = followSharedLink;
begin();
followSharedLink();
