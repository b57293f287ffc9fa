//! Logging to stderr, one line per event, as text or JSON. Stdout is reserved for results.

mod lossy;

use std::fmt::{Debug, Display};
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd as _;
use std::sync::{Mutex, OnceLock, PoisonError};

use anyhow::{Result, anyhow};
use clap::Args;
use clap::builder::BoolishValueParser;
use serde_json::{Map, Value, json};
use stdx::NodeId;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::error::Hint;
use lossy::Lossy;

/// The fields that every JSON line has. Set only if the log is JSON.
static JSON_FIELDS: OnceLock<Map<String, Value>> = OnceLock::new();

/// Stderr, in a process that must not wait for its log reader.
static LOSSY: OnceLock<Mutex<Lossy>> = OnceLock::new();

/// The flags of the log.
#[derive(Args, Clone, Debug)]
pub struct LogArgs {
    /// Log level for stderr: error, warn, info, debug, trace, or filters such as `warn,kv=debug`.
    #[arg(
        long,
        global = true,
        default_value = "warn",
        env = "KONTIKI_LOG_LEVEL",
        value_name = "FILTER"
    )]
    pub log_level: String,
    /// Log one JSON object per line
    #[arg(long, global = true, env = "KONTIKI_LOG_JSON", value_parser = BoolishValueParser::new())]
    pub log_json: bool,
}

/// Parses `--log-level`.
///
/// # Errors
///
/// If it is not a valid filter.
pub fn filter(args: &LogArgs) -> Result<EnvFilter> {
    let (directives, words) = directives(&args.log_level);
    for word in words {
        let message = format!("{word} is not a log level: use error, warn, info, debug or trace");
        announce(Level::WARN, message);
    }
    EnvFilter::try_new(directives).map_err(|error| {
        anyhow!(error).context(Hint::new(
            format!("invalid --log-level {}", args.log_level),
            "use a level such as info, or filters such as warn,kv=debug",
        ))
    })
}

/// A filter's directives, and its bare words if none is a level. Those parse as module names, so a
/// mistyped level would silence all logging: the default level is added.
fn directives(text: &str) -> (String, Vec<&str>) {
    let parts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let bare = parts.clone().filter(|it| !it.contains(['=', '[', ']', ':']));
    let (levels, words): (Vec<_>, Vec<_>) = bare.partition(|it| it.parse::<LevelFilter>().is_ok());
    let words = if levels.is_empty() { words } else { Vec::new() };
    let mut parts: Vec<_> = parts.collect();
    if parts.is_empty() || !words.is_empty() {
        parts.insert(0, "warn");
    }
    (parts.join(","), words)
}

/// Starts logging. Each line names `node`, to tell the processes of one terminal apart.
///
/// # Errors
///
/// If the filter is invalid, or logging has already started.
pub fn start(args: &LogArgs, node: Option<NodeId>) -> Result<()> {
    if args.log_json {
        let node = node.map(|node| ("node".to_owned(), json!(node.get())));
        JSON_FIELDS.get_or_init(|| node.into_iter().collect());
    }
    // Colour only on a terminal, and only if the user allows it (no-color.org).
    let colour =
        io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|v| v.is_empty());
    let prefix = node.map_or_else(String::new, |node| format!("{node} "));
    let text = tracing_subscriber::fmt::layer()
        .compact()
        .with_ansi(colour)
        .with_writer(move || Prefixed { prefix: prefix.clone() });
    tracing_subscriber::registry()
        .with((!args.log_json).then_some(text))
        .with(Structured)
        .with(filter(args)?)
        .try_init()
        .map_err(|error| anyhow!("cannot start logging: {error}"))
}

/// From now on, drops printed and logged lines while their reader is stalled, so that a server keeps serving.
pub fn drop_when_stalled() {
    // Without a stderr there is no reader to wait for.
    if let Ok(stream) = io::stderr().as_fd().try_clone_to_owned() {
        LOSSY.get_or_init(|| Mutex::new(Lossy::new(stream.into())));
    }
}

/// Whether a line for standard output must be dropped.
pub(crate) fn is_stdout_stalled() -> bool {
    LOSSY.get().is_some() && !lossy::has_room(&io::stdout(), lossy::STALL)
}

/// Writes a message to stderr regardless of the filter: verbatim, or as an event of a JSON log.
pub fn announce(level: Level, message: impl Display) {
    write_line(announcement(level, message.to_string()));
}

fn announcement(level: Level, message: String) -> String {
    let fields = Map::from_iter([("message".to_owned(), json!(message))]);
    json_line(level, "kontiki", fields).map_or(message, |line| line.to_string())
}

/// Writes JSON lines, and passes warnings and errors to the console.
struct Structured;

impl<S: Subscriber> Layer<S> for Structured {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        let is_notable = level <= Level::WARN;
        if !is_notable && JSON_FIELDS.get().is_none() {
            return;
        }
        let mut fields = Fields::default();
        event.record(&mut fields);
        if is_notable {
            monitor::log::record(level.as_str(), &fields.to_text());
        }
        if let Some(line) = json_line(level, event.metadata().target(), fields.0) {
            write_line(line);
        }
    }
}

/// `None` unless the log is JSON.
fn json_line(level: Level, target: &str, mut fields: Map<String, Value>) -> Option<Value> {
    let mut line = JSON_FIELDS.get()?.clone();
    let mut timestamp = String::new();
    let written = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    debug_assert!(written.is_ok(), "writing to a string cannot fail");
    let message = fields.remove("message").unwrap_or_else(|| json!(""));
    let own = [
        ("timestamp", json!(timestamp)),
        ("level", json!(level.as_str())),
        ("target", json!(target)),
        ("message", message),
        ("fields", Value::Object(fields)),
    ];
    line.extend(own.map(|(name, value)| (name.to_owned(), value)));
    Some(line.into())
}

pub(crate) fn write_line(line: impl Display) {
    write_bytes(format!("{line}\n").as_bytes());
}

/// Writes a line in one call, so that the lines of several processes do not mix.
fn write_bytes(line: &[u8]) {
    let Some(lossy) = LOSSY.get() else {
        // There is nowhere to report that stderr is closed.
        let _closed = io::stderr().write_all(line);
        return;
    };
    let mut lossy = lossy.lock().unwrap_or_else(PoisonError::into_inner);
    lossy.write(line, |count| {
        let message = format!("log lines dropped while stderr accepted no output: {count}");
        announcement(Level::WARN, message)
    });
}

/// The fields of an event, including its `message`.
#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn to_text(&self) -> String {
        let message = self.0.get("message").and_then(Value::as_str);
        let others = self.0.iter().filter(|(name, _)| *name != "message");
        let others = others.map(|(name, value)| format!("{name}={value}"));
        Vec::from_iter(message.map(str::to_owned).into_iter().chain(others)).join(" ")
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value);
    }
}

/// Writes each log line with its prefix in one call, so that lines of several processes on
/// one terminal don't mix.
struct Prefixed {
    prefix: String,
}

impl Write for Prefixed {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = self.prefix.clone().into_bytes();
        text.extend_from_slice(line);
        write_bytes(&text);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_level_does_not_silence_the_log() {
        for (text, filter, words) in [
            ("WARNING", "warn,WARNING", &["WARNING"][..]),
            ("degub,kv=debug", "warn,degub,kv=debug", &["degub"]),
            ("", "warn", &[]),
            ("Info , kv=debug", "Info,kv=debug", &[]),
            ("kv=debug", "kv=debug", &[]),
            ("warn,kv", "warn,kv", &[]),
            ("off", "off", &[]),
        ] {
            assert_eq!(directives(text), (filter.to_owned(), words.to_vec()));
        }
    }
}
