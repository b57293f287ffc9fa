//! Self-contained HTML pages: the replay of runs, and the verdict on a history.
//!
//! A replay page embeds its runs as JSON, which `page/replay.js` draws. Times are in microseconds.
//! Texts and cells repeat often, so each is stored once in a table and named by its position.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sim::replay::{Event, Status, Topic, View};
use sim::{Liveness, Run};
use stdx::{Instant, NodeId};

use crate::gallery::Bug;
use crate::history::{Drawing, Row, Verdict};
use crate::narration::sentence;
use crate::player::play_guarded;
use crate::script::{DURATION_MAX, Script};

const STYLE: &str = include_str!("page/style.css");
const BODY: &str = include_str!("page/replay.html");
const SCRIPT: &str = include_str!("page/replay.js");
const CONTROLS: &str = include_str!("page/controls.html");
const CONTROLS_SCRIPT: &str = include_str!("page/controls.js");

/// One run, or the two runs of an exhibit: without its safeguard, then with it.
pub(crate) struct Chapter<'a> {
    pub(crate) name: &'a str,
    pub(crate) title: &'a str,
    pub(crate) about: &'a str,
    pub(crate) safeguard: &'a str,
    pub(crate) runs: Vec<Run>,
}

/// A page that replays runs.
pub(crate) fn replay(chapters: &[Chapter<'_>]) -> String {
    let chapters = chapters.iter().map(|chapter| {
        json!({
            "name": chapter.name,
            "title": chapter.title,
            "about": chapter.about,
            "safeguard": chapter.safeguard,
            "runs": Value::from_iter(chapter.runs.iter().map(encode)),
        })
    });
    player_page(&chapters.collect(), "", "")
}

/// A page that replays a script's run. With controls, it needs the server.
pub(crate) fn script(script: &Script, run: &Run, has_controls: bool) -> String {
    let (controls, code) = if has_controls { (CONTROLS, CONTROLS_SCRIPT) } else { ("", "") };
    player_page(&vec![played(script, run)].into(), controls, code)
}

/// A script's run as a chapter, with what the controls need.
pub(crate) fn played(script: &Script, run: &Run) -> Value {
    let Script { system, exercise, seed, .. } = script;
    let title = format!("kontiki sim {}, seed {seed}", system.name);
    let mut chapter = json!({
        "name": exercise.map_or(system.name, |it| it.name),
        "title": exercise.map_or(title.as_str(), |it| it.title),
        "about": exercise.map_or(run.setup.as_str(), |it| it.task),
        "goal": exercise.map(|it| if (it.is_solved)(run) { json!({"lesson": it.lesson}) } else { json!({"missing": (it.missing)(run)}) }),
        "settings": script.settings(),
        "actions": Value::from_iter(script.actions.iter().map(ToString::to_string)),
        "requests": script.requests(),
        "bugs": Value::from_iter(Bug::all().map(|it| it.exhibit.name)),
        "system": system.name,
        "hasLinks": script.bug.is_none_or(Bug::has_links),
        "secondsMax": if script.bug.is_some_and(Bug::is_finite) { 0 } else { DURATION_MAX.as_secs() },
    });
    let mut runs = vec![encode(run)];
    if let Some(Bug { exhibit, .. }) = script.bug {
        (chapter["name"], chapter["bug"]) = (exhibit.name.into(), exhibit.name.into());
        (chapter["title"], chapter["about"]) = (exhibit.title.into(), exhibit.about.into());
        chapter["safeguard"] = exhibit.safeguard.into();
        // A malformed action after the violation is reported once the run without it gets there.
        runs.extend(play_guarded(script).and_then(Result::ok).as_ref().map(encode));
    }
    chapter["runs"] = runs.into();
    chapter
}

fn player_page(chapters: &Value, controls: &str, code: &str) -> String {
    // `<` occurs only inside JSON strings, where it could otherwise end the script element.
    let data = chapters.to_string().replace('<', "\\u003c");
    let body = format!(
        "{}<script type=\"application/json\" id=\"data\">{data}</script>\n\
         <script>\n{SCRIPT}{code}</script>",
        BODY.replace("{controls}", controls)
    );
    document("Kontiki laboratory", &body)
}

/// A page with the verdict on a history. It has no script.
pub(crate) fn verdict(verdict: &Verdict) -> String {
    let (class, figure) = match verdict {
        Verdict::Linearizable { .. } => ("good", String::new()),
        Verdict::Violated(drawing) => ("bad", figure(drawing)),
        Verdict::Undecided { .. } => ("", String::new()),
    };
    let headline = verdict.headline();
    let body = format!(
        "<header><h1>{}</h1></header>\n<main><p class=\"verdict {class}\">{}</p>\n{figure}</main>",
        escape(&headline),
        escape(&verdict.explanation())
    );
    document(&headline, &body)
}

fn document(title: &str, body: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" \
         content=\"default-src 'none'; connect-src 'self'; \
         style-src 'unsafe-inline'; script-src 'unsafe-inline'\">\n\
         <title>{}</title>\n<style>\n{STYLE}</style>\n{body}\n</html>\n",
        escape(title)
    )
}

fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

fn figure(drawing: &Drawing) -> String {
    let percent = |step: usize| step * 100 / drawing.steps;
    let row = |row: &Row| {
        let class = match (row.returned, row.position) {
            _ if row.is_culprit => "culprit",
            (None, _) => "open",
            (_, Some(_)) => "ordered",
            (_, None) => "",
        };
        let left = percent(row.called);
        let width = percent(row.returned.unwrap_or(drawing.steps)) - left;
        format!(
            "<tr><td>{}<td>{}<td><code>{}</code><td class=\"axis\"><div class=\"bar {class}\" \
             style=\"margin-left:{left}%;width:{width}%\">{}</div>\n",
            row.line,
            escape(&row.process),
            escape(&row.text),
            row.note()
        )
    };
    format!(
        "<section><table class=\"history\">\n<tr><th>Line<th>Process<th>Operation<th>Time &rarr;\n\
         {}</table>\n<p class=\"hint\">Each bar runs from a call to its return; a dashed one never \
         returned. An operation must take effect at one instant inside its bar. The axis shows \
         order, not duration.</p></section>\n",
        drawing.rows.iter().map(row).collect::<String>()
    )
}

/// Values that are stored once.
#[derive(Default)]
struct Table {
    positions: BTreeMap<String, usize>,
    values: Vec<Value>,
}

impl Table {
    fn intern(&mut self, value: impl Into<Value>) -> usize {
        let value = value.into();
        let position = self.positions.entry(value.to_string());
        *position.or_insert_with(|| {
            self.values.push(value);
            self.values.len() - 1
        })
    }

    /// The role, the facts and the cells.
    fn view(&mut self, view: &View) -> [usize; 3] {
        let cells = view.cells.iter();
        let cells = cells.map(|it| self.intern(json!([it.index, it.shade, it.text, it.is_final])));
        let cells: Vec<_> = cells.collect();
        [self.intern(view.role), self.intern(&view.facts[..]), self.intern(cells)]
    }
}

const fn micros(at: Instant) -> u64 {
    at.as_nanos() / 1_000
}

fn encode(run: &Run) -> Value {
    let replay = &run.replay;
    let place = |node: NodeId| replay.names().keys().position(|it| *it == node);
    let mut table = Table::default();
    let events = replay.events().iter().map(|(at, event)| {
        let at = micros(*at);
        match event {
            Event::Note(topic, node, note) => {
                let topic = match topic {
                    Topic::Story => "story",
                    Topic::Fault => "fault",
                    Topic::Protocol => "protocol",
                    Topic::Detail => "detail",
                };
                let text = table.intern(sentence(replay, *node, note));
                json!(["n", at, topic, node.and_then(place), text])
            }
            Event::Message(it) => {
                let (from, to, text) = (place(it.from), place(it.to), table.intern(&*it.text));
                let delay = it.arrives.map(|arrives| micros(arrives) - at);
                json!(["m", at, from, to, delay, u8::from(it.is_lost), text])
            }
            Event::View(node, view) => {
                let lease = view.lease_until.map_or(0, micros);
                json!(["v", at, place(*node), lease, table.view(view)])
            }
            Event::Liveness(node, liveness) => {
                let liveness = match liveness {
                    Liveness::Up => "up",
                    Liveness::Paused => "paused",
                    Liveness::Down => "down",
                };
                json!(["l", at, place(*node), liveness])
            }
            Event::Cuts(cuts) => {
                let cuts = cuts.iter().map(|(from, to)| [place(*from), place(*to)]);
                json!(["c", at, cuts.collect::<Vec<_>>()])
            }
            Event::Operation(it) => {
                let status = match it.status {
                    Status::Ok => "ok",
                    Status::Failed => "failed",
                    Status::Unknown => "unknown",
                };
                let texts = [&it.client, &it.request, &it.reply].map(|it| table.intern(&**it));
                let node = it.node.and_then(place);
                json!(["o", at, micros(it.called), node, status, texts])
            }
        }
    });
    let events = Value::from_iter(events);
    let timers = replay.names().keys().map(|node| {
        let changes = replay.timers(*node).iter();
        Value::from_iter(changes.map(|(at, end)| json!([micros(*at), end.map_or(0, micros)])))
    });
    let mut encoded = json!({
        "setup": run.setup,
        "end": micros(run.ended),
        "held": run.verdict.as_ref().ok(),
        "violation": run.verdict.as_ref().err().map(|it| [it.property, &it.detail]),
        "isTruncated": replay.is_full(),
        "nodes": Value::from_iter(replay.names().values().map(String::as_str)),
    });
    // `json!` would copy these.
    (encoded["events"], encoded["table"]) = (events, table.values.into());
    encoded["timers"] = timers.collect();
    encoded
}
