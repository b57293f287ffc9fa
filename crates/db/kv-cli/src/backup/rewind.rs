//! `kontiki restore --to`: builds an ordinary backup of a past time from an archive.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{env, iter, thread};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backup::About;
use backup::archive::{Catalog, FileReader, Plan, PointId, Replay, Segment, Timestamp};
use bytes::Bytes;
use clap::Args;
use cli_base::note;
use io_formats::progress::Cancel;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::archiver::settings::period;
use super::folder::{Folder, Listing};
use super::place::Place;
use super::writer::write_chunks;
use crate::date::Date;
use crate::error::Hint;
use crate::serve::Signals;

/// The objects that are fetched at once, and the largest of them. Others are streamed.
const PREFETCHED_MAX: usize = 16;
const PREFETCHED_BYTES_MAX: u64 = 8 << 20;

const CHUNK_BYTES: usize = 256 << 10;

#[derive(Args, Clone, Debug)]
pub(super) struct RewindArgs {
    /// Restore an archive or a folder of dated backups to this time: `2027-01-02T10:46:28Z` (or
    /// with an offset), `@UNIX_SECONDS`, `10m ago`, or `latest`
    #[arg(long, value_name = "TIME")]
    pub(super) to: Option<Time>,
    /// With --to: write that state as a new backup, and leave the cluster alone
    #[arg(long, requires = "to", conflicts_with = "add_users", value_name = "FILE|URL")]
    pub(super) output: Option<String>,
    /// With --to: where the archive is replayed; it needs room for several copies of the data
    /// [default: the system's temporary directory]
    #[arg(long, requires = "to", value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// With --to: the history to restore, if a cluster and its clone have written to one archive.
    /// `kontiki backup list` shows their names
    #[arg(long, requires = "to", value_name = "NAME")]
    history: Option<String>,
}

/// A time to restore. `None` is the latest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Time(Option<Timestamp>);

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(age) = text.strip_suffix(" ago") {
            let age_ms = u64::try_from(period(age)?.as_millis()).unwrap_or(u64::MAX);
            return Ok(Self(Some(Timestamp(Date::now().0.saturating_sub(age_ms)))));
        }
        let time = Timestamp::parse(text);
        let help = "write a time with its zone, such as 2027-01-02T10:46:28Z or \
                    2027-01-02T11:46:28+01:00, or @UNIX_SECONDS, `10m ago` or `latest`";
        if time.is_some() || text == "latest" { Ok(Self(time)) } else { Err(help.to_owned()) }
    }
}

/// The backup of the wanted time, and the directory that must outlive its use.
type Rewound = (Place, Option<TempDir>);

/// `empty_target` is the id of the cluster that the backup is for, if that has no keys.
pub(super) async fn run(
    from: &str,
    args: &RewindArgs,
    empty_target: Option<String>,
    signals: &mut Signals,
) -> Result<Rewound> {
    let (folder, args, cancel) = (Folder::new(from)?, args.clone(), Cancel::new());
    let seen = cancel.clone();
    let mut task = spawn_blocking(move || rewind(&folder, &args, empty_target.as_deref(), &seen));
    tokio::select! {
        rewound = &mut task => return rewound?,
        () = signals.asked() => cancel.cancel(),
    }
    // The task removes its directory.
    drop(task.await?);
    bail!("interrupted: the cluster is unchanged")
}

fn rewind(
    root: &Folder,
    args: &RewindArgs,
    empty_target: Option<&str>,
    cancel: &Cancel,
) -> Result<Rewound> {
    let time = args.to.and_then(|it| it.0);
    let output = args.output.as_deref().map(Place::new).transpose()?;
    if let Some(output) = &output {
        output
            .check(false)
            .map_err(|it| Hint::new(format!("{it:#}"), "choose another --output"))?;
    }
    let mut listing = root.list()?;
    if listing.archives.is_empty() {
        let path = root.dated_path(choose_dated(root, &listing, time)?);
        ensure!(output.is_none(), Hint::new("--output needs an archive", format!("copy {path}")));
        note!("restoring {path}");
        return Ok((Place::new(&path)?, None));
    }
    if let Some(id) = empty_target.filter(|_| time.is_none() && listing.archives.len() > 1) {
        // After a total loss the new cluster archives too, but its latest state is the empty one.
        listing.archives.retain(|(folder, _)| folder.location() != root.path(id));
    }
    if let Some(name) = &args.history {
        keep_history(root, &mut listing, name)?;
    }
    let (folder, catalog, plan) = choose(root, &listing, time)?;
    let end_ms = catalog.span().map_or(0, |it| *it.end());
    if time.is_none() && end_ms > plan.time_ms {
        let (end, last) = (Timestamp(end_ms), Timestamp(plan.time_ms));
        bail!(Hint::new(
            format!(
                "the archive ends in a gap: the cluster ran until {end} or later, but its writes \
                 after {last} cannot be restored"
            ),
            format!("to do without them, pass --to {last}")
        ));
    }
    note!("replaying {} to {}", folder.location(), Timestamp(plan.time_ms));
    let parent = args.scratch_dir.clone().unwrap_or_else(env::temp_dir);
    let scratch = TempDir::with_prefix_in("kontiki-restore-", &parent).with_context(|| {
        Hint::new(format!("cannot write in {}", parent.display()), "choose another --scratch-dir")
    })?;
    let private = scratch.path().join("data");
    files::make_private_dir(&private)?;
    let place = output.unwrap_or_else(|| Place::File(private.join("backup")));
    let attempt =
        |plan: &Plan| replay(folder, plan, TempDir::new_in(&private)?.path(), &place, cancel);
    replay_from_intact_backup(folder, catalog, plan, cancel, &attempt)?;
    Ok((place, Some(scratch)))
}

/// The latest dated backup up to a time, if all of those are of one cluster.
fn choose_dated(root: &Folder, listing: &Listing, time: Option<Timestamp>) -> Result<Timestamp> {
    let (mut latest, mut of_cluster) = (None, BTreeMap::new());
    for dated in listing.dated.iter().filter(|it| time.is_none_or(|time| **it <= time)) {
        latest = Some(*dated);
        of_cluster.extend(root.cluster_of(*dated)?.map(|cluster| (cluster, *dated)));
    }
    let name = |(cluster, time): (&String, &Timestamp)| {
        format!("{} (cluster {cluster})", root.dated_path(*time))
    };
    ensure!(
        of_cluster.len() <= 1,
        Hint::new(
            format!("{} has backups of several clusters", root.location()),
            format!(
                "restore one of these files, the latest of each: {}",
                Vec::from_iter(of_cluster.iter().map(name)).join(", ")
            )
        )
    );
    latest.ok_or_else(|| unavailable(root, listing, time))
}

/// Attempts a plan. If its full backup is damaged, it begins with an earlier one instead.
fn replay_from_intact_backup(
    folder: &Folder,
    catalog: &Catalog,
    mut plan: Plan,
    cancel: &Cancel,
    attempt: &dyn Fn(&Plan) -> Result<()>,
) -> Result<()> {
    let mut reduced = None;
    loop {
        let Err(error) = attempt(&plan) else { return Ok(()) };
        let rest = reduced.as_ref().unwrap_or(catalog).without_full(&plan.files[0]);
        let next = rest.plan(plan.time_ms).filter(|it| it.files.last() == plan.files.last());
        let Some(next) = next.filter(|it| it.partial == plan.partial) else { return Err(error) };
        match read_files(folder, &plan.files[..1], cancel, &mut |file| Ok(file.verify()?)) {
            Err(damage) if !cancel.is_cancelled() => {
                note!("warning: {damage:#}; replaying from an earlier full backup");
            }
            _ => return Err(error),
        }
        (plan, reduced) = (next, Some(rest));
    }
}

/// The name of the history that begins with a point.
pub(super) fn history_name(first: PointId) -> String {
    format!("{:08x}", first.nonce >> 32)
}

/// Reduces a listing to one of the rival histories.
fn keep_history(root: &Folder, listing: &mut Listing, name: &str) -> Result<()> {
    let found = listing.archives.iter().find_map(|(folder, catalog)| {
        let mut histories = catalog.rivals()?.histories.into_iter();
        Some((folder.clone(), histories.find(|it| history_name(it.0) == name)?.1))
    });
    let hint = format!("`kontiki backup list {}` shows the histories", root.location());
    listing.archives = vec![found.context(Hint::new(format!("no history is named {name}"), hint))?];
    Ok(())
}

/// The one archive that has the time. A new cluster may already archive beside the one
/// that it replaces, so the most recent archive is not a safe guess.
fn choose<'a>(
    root: &Folder,
    listing: &'a Listing,
    time: Option<Timestamp>,
) -> Result<(&'a Folder, &'a Catalog, Plan)> {
    let plans = listing.archives.iter().filter_map(|(folder, catalog)| {
        let latest = *catalog.ranges().last()?.end();
        Some((folder, catalog, catalog.plan(time.map_or(latest, |it| it.0))?))
    });
    let mut plans: Vec<_> = plans.collect();
    let folders = Vec::from_iter(plans.iter().map(|(folder, ..)| folder.location())).join(", ");
    ensure!(
        plans.len() <= 1,
        Hint::new(
            format!("several clusters have an archive of that time: {folders}"),
            format!("name one of these; `kontiki backup list {}` shows them", root.location())
        )
    );
    let (folder, catalog, plan) = plans.pop().ok_or_else(|| unavailable(root, listing, time))?;
    if let Some(rivals) = catalog.rivals().filter(|it| time.is_none_or(|time| time.0 > it.since_ms))
    {
        let (since, location) = (Timestamp(rivals.since_ms), folder.location());
        bail!(Hint::new(
            format!("since {since}, several clusters have written to {location}"),
            format!("choose one with --history; `kontiki backup list {location}` shows them")
        ));
    }
    Ok((folder, catalog, plan))
}

fn unavailable(root: &Folder, listing: &Listing, time: Option<Timestamp>) -> anyhow::Error {
    let ranges = listing.archives.iter().flat_map(|(_, catalog)| catalog.ranges());
    let ends = ranges.map(RangeInclusive::into_inner).flat_map(<[u64; 2]>::from).map(Timestamp);
    let dated = listing.dated.iter().copied().filter(|_| listing.archives.is_empty());
    let (before, after): (Vec<_>, Vec<_>) = ends.chain(dated).partition(|it| Some(*it) < time);
    let message = match (before.iter().max(), after.iter().min()) {
        (Some(from), Some(to)) => format!("that time is in a gap, between {from} and {to}"),
        (Some(last), None) => format!("the latest time that can be restored is {last}"),
        (None, Some(first)) => format!("the earliest time that can be restored is {first}"),
        (None, None) => "the archive has no complete full backup".to_owned(),
    };
    let hint = format!("`kontiki backup list {}` shows what can be restored", root.location());
    anyhow!(Hint::new(message, hint))
}

/// Writes the backup.
fn replay(folder: &Folder, plan: &Plan, dir: &Path, place: &Place, cancel: &Cancel) -> Result<()> {
    let mut target = None;
    read_each(folder, &plan.files[plan.files.len() - 1..], cancel, &mut |file| {
        target = Some((About { made_ms: plan.time_ms, ..file.about().clone() }, file.positions));
        Ok(())
    })?;
    let (about, positions) = target.expect("one file was read");
    // Each group has an engine with files of its own.
    cli_base::process::allow_many_files();
    let mut replay = Replay::new(dir, &positions)?;
    read_files(folder, &plan.files, cancel, &mut |file| Ok(replay.apply(file)?))?;
    read_files(folder, plan.partial.as_slice(), cancel, &mut |file| {
        Ok(replay.roll_forward(file, plan.time_ms)?)
    })?;
    let mut snapshot = Cancellable(replay.snapshot(plan.time_ms)?, cancel);
    let mut chunks = iter::from_fn(|| {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = snapshot.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        read.map(|count| (count > 0).then(|| Bytes::from(chunk))).transpose()
    });
    write_chunks(place, false, replay.data_bytes(), &about, &mut chunks, cancel).map(drop)
}

/// Visits an archive's files in order, each after its segments.
pub(super) fn read_files(
    folder: &Folder,
    names: &[String],
    cancel: &Cancel,
    visit: &mut dyn FnMut(FileReader<'_>) -> Result<()>,
) -> Result<()> {
    read_each(folder, names, cancel, &mut |file| {
        let segments = Vec::from_iter(file.segments.own.iter().map(Segment::to_string));
        read_each(folder, &segments, cancel, visit)?;
        visit(file)
    })
}

/// Visits files in order. Most are small, so objects are fetched concurrently.
fn read_each(
    folder: &Folder,
    names: &[String],
    cancel: &Cancel,
    visit: &mut dyn FnMut(FileReader<'_>) -> Result<()>,
) -> Result<()> {
    let open =
        |name: &str| -> Result<Box<dyn Read>> { folder.open(name)?.context("it was deleted") };
    let prefetch = |name: &str| -> Result<Option<Vec<u8>>> {
        let mut bytes = Vec::new();
        let count = open(name)?.take(PREFETCHED_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok((count as u64 != PREFETCHED_BYTES_MAX).then_some(bytes))
    };
    let mut read = |name: &str, fetched: Result<Option<Vec<u8>>>| -> Result<()> {
        let source: Box<dyn Read> = match fetched? {
            Some(bytes) => Box::new(io::Cursor::new(bytes)),
            None => open(name)?,
        };
        visit(FileReader::open(&mut Cancellable(source, cancel))?)
    };
    thread::scope(|scope| {
        for names in names.chunks(PREFETCHED_MAX) {
            let remote = names.iter().filter(|_| folder.is_remote());
            let fetches: Vec<_> = remote.map(|name| scope.spawn(move || prefetch(name))).collect();
            let mut fetched = fetches.into_iter().map(|it| it.join().expect("reads do not panic"));
            for name in names {
                let outcome = read(name, fetched.next().unwrap_or(Ok(None)));
                outcome.with_context(|| format!("cannot use {}", folder.path(name)))?;
            }
        }
        Ok(())
    })
}

struct Cancellable<'a>(Box<dyn Read>, &'a Cancel);

impl Read for Cancellable<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.1.is_cancelled() { Err(io::Error::other("interrupted")) } else { self.0.read(into) }
    }
}
