// The console of a MapReduce coordinator.

import {
  byId, count, duration, element, moment, poll, show, showFigures, showProblems, showQuery, size, styled, sum, table, view,
} from "./common.js";

const CLASSES = { running: "series-0", succeeded: "good", failed: "bad", queued: "muted" };

const stage = (it) => (it
  ? element("span", {}, element("progress", { max: it.total || 1, value: it.total ? it.progress : 1 }), `${count(it.done)} of ${count(it.total)}`)
  : "–");

const jobRow = (job, chosen) => [
  element("a", { id: `job-${job.id}`, href: `#jobs/${encodeURIComponent(job.id)}`, ariaCurrent: job == chosen ? "true" : null }, job.id),
  styled("text", job.name),
  styled(CLASSES[job.state], job.state),
  stage(job.maps),
  stage(job.reduces),
  count(job.failures),
  duration(job.seconds),
  moment(job.submitted_ms / 1000),
];

function timeline({ millis, marks, legend, rows }) {
  if (!rows.length) return element("p", { className: "muted" }, "No task has started.");
  const percent = (ms) => `${(100 * ms) / millis}%`;
  const lane = (name, items) => {
    const track = element("div", { className: "track" });
    for (const item of items) track.append(item);
    return element("div", { className: "lane" }, element("span", { title: name }, name), track);
  };
  const bar = (it) => element("div", {
    className: it.is_running ? "running" : "",
    title: it.text,
    style: { left: percent(it.start), width: percent(it.end - it.start), backgroundColor: it.colour },
  }, ((it.end - it.start) / millis) * byId("job").clientWidth > 50 ? it.task : "\u00a0");
  const every = Math.ceil((marks.length * 90) / byId("job").clientWidth);
  const shownMarks = marks.filter(([at], nth) => nth % every == 0 && at < 0.9 * millis);
  const key = ([background, text]) => element("span", {}, element("span", { className: "swatch", style: { background } }), text);
  return [
    element("p", { className: "legend" }, ...legend.map(key)),
    lane("", shownMarks.map(([at, text]) => element("span", { style: { left: percent(at) } }, text))),
    ...rows.map((it, nth) => lane(it.worker == rows[nth - 1]?.worker ? "" : it.worker, it.bars.map(bar))),
  ];
}

const details = ({ command, output, error }) => [
  element("p", { className: "muted" }, `${command ? `${command}; ` : ""}output in ${output}`),
  error ? element("pre", { className: "bad", tabIndex: 0 }, error) : "",
];

// The timeline of a job that has ended does not change, so it is fetched once.
let drawn = null;

async function showJob(job) {
  byId("job").hidden = !job;
  if (!job) return;
  const input = job.input_bytes == null ? "" : `, ${size(job.input_bytes)} of input`;
  show("job-facts",
    element("h2", {}, job.name, element("small", {}, `job ${job.id}, ${job.state}${input}`)));
  const wanted = `${job.id} ${job.state} ${innerWidth}`;
  if (drawn == wanted && job.state != "running") return;
  const parameters = { job: job.id, secret: new URLSearchParams(location.search).get("secret") ?? "" };
  const isNew = drawn != wanted;
  const refusal = isNew ? await showQuery("job-details", "job", details, parameters) : null;
  const error = await showQuery("timeline", "timeline", timeline, parameters);
  drawn = (!error || error.status == 404) && (!refusal || refusal.status == 403) ? wanted : null;
}

poll(async (state) => {
  document.title = "Kontiki MapReduce";
  show("identity", `MapReduce coordinator, version ${state.version}`);
  showProblems(state.problems, "Healthy: this coordinator is the leader.");
  showFigures({
    ...Object.fromEntries(state.counts.map(([name, jobs]) => [`Jobs ${name}`, count(jobs)])),
    Workers: count(state.workers.length),
    Slots: count(sum(state.workers.map((it) => it.slots))),
  });
  const chosen = state.jobs.find((it) => encodeURIComponent(it.id) == view().argument)
    ?? state.jobs.find((it) => it.state == "running") ?? state.jobs[0];
  const heads = ["Job", "Name", "State", "Maps", "Reduces", "Failures", "Time", "Submitted"];
  show("jobs", table(heads, state.jobs.map((it) => jobRow(it, chosen)), "No job yet. Submit one with kontiki mr submit."));
  const workers = state.workers.toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  show("workers", table(["Name", "Address", "Slots"], workers.map((it) => [it.name, it.address, count(it.slots)]),
    "No worker is connected. Start one with kontiki mr worker."));
  await showJob(chosen);
}, "kontiki mr list");
