//! `kontiki watch`: changes as they happen.

use std::fmt;
use std::io::{self, IsTerminal as _, Write};
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Result, anyhow};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use clap::Args;
use cli_base::note;
use kv::client::{Change, change};
use serde::Serialize;
use tonic::Code;

use crate::client::{ClientArgs, unanswered};
use crate::data::omitted_type;
use crate::error::Hint;

/// Print every change of keys, as it happens.
///
/// One tab-separated line per change: revision, type (put, delete, expire or clear), key and value.
/// When a node fails, the watch resumes on another without gaps or duplicates. Ctrl-C ends it.
///
/// In a sharded cluster each group has its own revisions: 2:1207 is revision 1207 of group 2.
#[derive(Args, Clone, Debug)]
pub(crate) struct WatchArgs {
    /// The key prefix; without one, all keys are watched
    #[arg(default_value = "")]
    prefix: String,
    /// Start at this revision, as printed by an earlier watch of the same cluster. In a sharded
    /// cluster, one per group: 1:1207,2:88
    #[arg(long, value_name = "REVISION")]
    from: Option<Start>,
    /// The `origin` field that --json printed with that revision, which identifies the cluster's
    /// history. The watch fails if the cluster has been replaced since, for example by one restored
    /// from a backup
    #[arg(long, requires = "from")]
    origin: Option<Origin>,
    /// Print one JSON object per line: revision, origin, type, key, value. In a sharded cluster also the
    /// group, and the --from value to resume at
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Groups, and a revision of each.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Start(Vec<(u64, u64)>);

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.parse().ok().filter(|number| *number > 0);
        let place = |text: &str| {
            let (group, revision) = text.split_once(':').unwrap_or(("1", text));
            number(group).zip(number(revision))
        };
        let places: Option<_> = text.split(',').map(place).collect();
        let wrong = || "write a revision, or one of each group: 1:1207,2:88".to_owned();
        places.map(Self).ok_or_else(wrong)
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(1, revision)] = self.0[..] {
            return write!(f, "{revision}");
        }
        for (nth, (group, revision)) in self.0.iter().enumerate() {
            let comma = if nth == 0 { "" } else { "," };
            write!(f, "{comma}{group}:{revision}")?;
        }
        Ok(())
    }
}

/// The token that identifies a cluster's history, in hexadecimal.
#[derive(Clone, Debug)]
struct Origin(Bytes);

impl FromStr for Origin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
        let pairs = text.as_bytes().chunks(2);
        let bytes = pairs.map(|pair| Some(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?));
        let bytes = bytes.collect::<Option<Bytes>>().filter(|it| !it.is_empty());
        bytes
            .map(Self)
            .ok_or("copy the field `origin` of a line that `kontiki watch --json` printed")
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// A line of `--json`.
#[derive(Debug, Serialize)]
struct Line<'a> {
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    origin: &'a str,
    r#type: &'static str,
    key: Text<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Text<'a>>,
    /// The type of a key whose value is not shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    holds: Option<&'static str>,
}

/// Bytes in JSON: text, or `{"base64": ".."}`.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Text<'a> {
    Plain(&'a str),
    Encoded { base64: String },
}

impl<'a> Text<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        match core::str::from_utf8(bytes) {
            Ok(text) => Self::Plain(text),
            Err(_) => Self::Encoded { base64: BASE64_STANDARD.encode(bytes) },
        }
    }
}

pub(crate) async fn run(args: WatchArgs) -> Result<ExitCode> {
    let client = args.client.connect()?;
    let from = args.from.map_or_else(Vec::new, |from| from.0);
    let origin = args.origin.map(|origin| origin.0).unwrap_or_default();
    let watch = client.watch_groups(args.prefix.clone(), from);
    let mut watch = watch.with_origin(origin);
    let mut is_greeted = !io::stderr().is_terminal();
    loop {
        let before = watch.places();
        let answer = watch.next().await.map_err(|failed| {
            if failed.code != Code::OutOfRange {
                return unanswered(&failed);
            }
            let hint = "read the keys with `kontiki list`, and watch without --from";
            anyhow!(Hint::new(failed.to_string(), hint))
        })?;
        if !core::mem::replace(&mut is_greeted, true) {
            note!("Watching from revision {}. Ctrl-C ends it.", Start(watch.places()));
        }
        let mut out = io::BufWriter::new(io::stdout().lock());
        let group = (answer.group > 0).then_some(answer.group);
        let origin = Origin(watch.origin().clone()).to_string();
        for change in &answer.changes {
            if args.json {
                let here = group.map(|group| {
                    let others = before.iter().filter(|(other, _)| *other != group);
                    let mut places: Vec<_> = others.copied().collect();
                    places.push((group, change.revision));
                    (group, Start(places))
                });
                print_json(&mut out, change, here, &origin)?;
            } else {
                print(&mut out, change, group)?;
            }
        }
        out.flush()?;
    }
}

/// The name of a change's type.
const fn name(kind: change::Type) -> &'static str {
    match kind {
        change::Type::Put => "put",
        change::Type::Delete => "delete",
        change::Type::Expire => "expire",
        change::Type::Clear => "clear",
        change::Type::Unspecified => "unknown",
    }
}

fn print(out: &mut impl Write, change: &Change, group: Option<u64>) -> io::Result<()> {
    if let Some(group) = group {
        write!(out, "{group}:")?;
    }
    let (revision, key) = (change.revision, change.key.escape_ascii());
    write!(out, "{revision}\t{}\t{key}", name(change.r#type()))?;
    if change.r#type() == change::Type::Put {
        write!(out, "\t{}", change.value.escape_ascii())?;
    }
    if let Some(name) = omitted_type(change.value_type()) {
        write!(out, "\t{name}")?;
    }
    writeln!(out)
}

fn print_json(
    out: &mut impl Write,
    change: &Change,
    group: Option<(u64, Start)>,
    origin: &str,
) -> Result<()> {
    let (group, from) = group.unzip();
    let (kind, holds) = (change.r#type(), omitted_type(change.value_type()));
    let line = Line {
        revision: change.revision,
        group,
        from: from.map(|from| from.to_string()),
        origin,
        r#type: name(kind),
        key: Text::new(&change.key),
        value: (kind == change::Type::Put && holds.is_none()).then(|| Text::new(&change.value)),
        holds,
    };
    serde_json::to_writer(&mut *out, &line)?;
    writeln!(out)?;
    Ok(())
}
