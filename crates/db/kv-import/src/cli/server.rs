//! The steps of importing from a running server.

use std::collections::HashSet;
use std::env;
use std::ffi::OsString;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::{Import, Signals};
use crate::changes::Changes;
use crate::cluster::{self, Shard};
use crate::compare::{Action, Repair, Sides, evictions_if_reachable};
use crate::convert::Expiry;
use crate::dump::Dump;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::live::{Positions, Replay, SharedReplay, Stream, follow, when_idle};
use crate::release::release;
use crate::report::{Stage, counted};
use crate::scan::Scanner;
use crate::selection::Selection;
use crate::settings::{Settings, keep_standalone};
use crate::target::Target;
use crate::translate::Translator;
use crate::users::Users;
use crate::verify::Verifier;

const FOLLOWING: &str = "following writes; to cut over, stop the writers and press Ctrl-C";

const UNRELEASED: &str = "the target lacks the latest writes, and a background process is giving its keys their expiry times: to copy again, use --flush";
const OUTDATED: &str = "the target lacks the latest writes: to copy again, use --flush";
const UNREPAIRED: &str = "keys in the target may differ: run the import again with --flush";
const UNCOMPARED: &str = "the import is complete, but was not compared";

/// An import whose first copy is loaded.
struct Loaded<'a> {
    shards: &'a [Shard],
    replay: &'a SharedReplay,
    sides: Sides,
    /// The source's count of evictions when the cut-over began.
    evicted: Option<u64>,
}

impl Import {
    pub(super) async fn server(&self, url: &str, signals: &mut Signals) -> Result {
        let (args, report) = (&self.args, &self.report);
        if args.merge {
            let error =
                Error::new("--merge needs a file: a server's FLUSHALL would delete other data");
            return Err(error.with_hint("save its dump with `redis-cli --rdb dump.rdb`"));
        }
        let mut source = Endpoint::of_url(url, args.source_tls_dir.as_deref(), args.timeout)?;
        let password = env::var_os("KONTIKI_SOURCE_PASSWORD").map(OsString::into_encoded_bytes);
        source.password = source.password.or(password);
        source.selection = self.target.selection;
        let prepare = async {
            let (target, address) = (self.connect().await?, &source.addresses[0]);
            report.say(&match source.selection {
                Selection::All => format!("copying all databases of {address}"),
                Selection::One { source, target } => {
                    format!("copying database {source} of {address} into database {target}")
                }
            });
            let shards = cluster::discover(&source).await?;
            let users = if args.users { Some(Users::read(&source).await?) } else { None };
            Ok((target, shards, users, cluster::is_cluster(&source).await?))
        };
        let (target, shards, users, is_cluster) = signals.interrupt(prepare).await?;
        if shards.len() > 1 {
            report.say(&format!("it is a Redis Cluster of {} shards", shards.len()));
        }
        let settings = signals.interrupt(Settings::read(&shards)).await?;
        settings.announce(args.dry_run, report);
        let Some(replay) = target.map(Replay::shared) else {
            users.iter().for_each(|it| it.announce(report));
            return self.copy(&shards, None, signals).await;
        };
        let watchdog = self.start_watchdog()?;
        let copied = self.copy(&shards, Some(&replay), signals).await;
        if !replay.lock().await.target.is_holding() {
            watchdog.dismiss()?;
        }
        copied?;
        let finish = async {
            settings.apply(&self.target, report).await?;
            if !is_cluster {
                let written = replay.lock().await.target.written();
                keep_standalone(&self.target, written, report).await?;
            }
            match users {
                Some(users) => users.add(&self.target, report).await,
                None => Ok(()),
            }
        };
        signals.interrupt(finish).await
    }

    async fn copy(
        &self,
        shards: &[Shard],
        replay: Option<&SharedReplay>,
        signals: &mut Signals,
    ) -> Result {
        let report = &self.report;
        let opened = shards.iter().map(|it| Stream::open(it, &self.spool_dir, report));
        match signals.interrupt(try_join_all(opened)).await {
            Ok(opened) => Box::pin(self.replicate(shards, opened, replay, signals)).await,
            Err(error) if error.is_forbidden() => {
                report.warn(&error.to_string());
                Box::pin(self.scan(shards, replay, signals)).await
            }
            Err(error) => Err(error),
        }
    }

    async fn replicate(
        &self,
        shards: &[Shard],
        opened: Vec<(Stream, Dump)>,
        replay: Option<&SharedReplay>,
        signals: &mut Signals,
    ) -> Result {
        let (mut streams, dumps): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
        let load = Box::pin(self.load_dumps(dumps, &mut streams, replay));
        // A failover during a long load must be noticed while the backlog still covers it.
        let loaded = signals.interrupt(watching(shards, load)).await;
        let has_written = self.report.progress().has_written;
        loaded.map_err(|it| if has_written { self.partial(it) } else { it })?;
        match replay {
            Some(replay) => Box::pin(self.follow_streams(shards, streams, replay, signals)).await,
            None => Ok(()),
        }
    }

    async fn follow_streams(
        &self,
        shards: &[Shard],
        mut streams: Vec<Stream>,
        replay: &SharedReplay,
        signals: &mut Signals,
    ) -> Result {
        let (args, report, changes) = (&self.args, &self.report, Arc::<Changes>::default());
        let mut it = self.loaded(shards, replay).await;
        let positions = Positions::of(&streams);
        let verifier =
            Verifier::new((&it.sides, &self.target), (replay, &positions), &changes, report);
        let verifies = !(args.no_follow || args.no_compare || args.compare_all);
        replay.lock().await.target.changes = verifies.then(|| Arc::clone(&changes));
        let mut followed = Ok(());
        if !args.no_follow {
            report.say(FOLLOWING);
            let stop = watching(shards, signals.stopped());
            followed = tokio::select! {
                followed = follow(&mut streams, replay, stop) => followed,
                never = verifier.run(), if verifies => match never {},
            };
        }
        let has_hung_up = signals.has_hung_up;
        let cut_over = async {
            if followed.is_ok() {
                report.say("cutting over");
                // All evictions up to here still reach the target through the stream.
                it.evicted = evictions_if_reachable(shards).await;
                followed = follow(&mut streams, replay, drained(shards, &positions)).await;
            }
            self.close(&mut streams, &mut *replay.lock().await, followed.is_err()).await
        };
        let closed = signals.interrupt_unless_hung_up(cut_over).await;
        let outcome = async {
            if let Err(error) = closed {
                let is_holding = replay.lock().await.target.is_holding();
                let hint = if is_holding { UNRELEASED } else { OUTDATED };
                return Err(followed.err().unwrap_or(error).with_hint(hint));
            }
            followed.map_err(|it| it.with_hint(OUTDATED))?;
            if has_hung_up {
                return Err(Error::new("the terminal was closed").with_hint(OUTDATED));
            }
            if args.no_compare {
                return Ok(());
            }
            self.compare_rest(&it, (&verifier, &changes), (streams, &positions), signals).await
        };
        let outcome = Box::pin(outcome).await;
        if outcome.is_err() {
            verifier.report_unverified().await;
        }
        outcome
    }

    /// Compares the keys that the verifier has left to the cut-over.
    async fn compare_rest(
        &self,
        it: &Loaded<'_>,
        (verifier, changes): (&Verifier<'_>, &Changes),
        (mut streams, positions): (Vec<Stream>, &Positions),
        signals: &mut Signals,
    ) -> Result {
        let names = signals.interrupt(verifier.finish()).await;
        let Some(names) = names.map_err(|it| it.with_hint(UNCOMPARED))? else {
            drop(streams);
            self.compare(it, None, signals).await?;
            return self.conclude(it, false).await;
        };
        let (epoch, listed) = (changes.epoch(), Vec::from_iter(names.iter().cloned()));
        self.compare(it, Some(&listed), signals).await?;
        let late = async {
            follow(&mut streams, it.replay, watching(it.shards, positions.catch_up())).await?;
            self.compare_late(it, (changes, epoch), &names).await
        };
        signals.interrupt(late).await.map_err(|it| it.with_hint(UNCOMPARED))?;
        self.conclude(it, true).await
    }

    async fn load_dumps(
        &self,
        mut dumps: Vec<Dump>,
        streams: &mut [Stream],
        replay: Option<&SharedReplay>,
    ) -> Result {
        for dump in &mut dumps {
            dump.verify().await?;
        }
        let mut replay = match replay {
            Some(replay) => Some(replay.lock().await),
            None => None,
        };
        if let Some(replay) = &mut replay {
            self.prepare(&mut replay.target).await?;
            replay.target.note_hold(true).await?;
        }
        let selection = self.target.selection;
        for (dump, stream) in dumps.into_iter().zip(streams) {
            let holds = replay.as_ref().map(|it| it.holds).unwrap_or_default();
            let target = replay.as_mut().map(|it| &mut it.target);
            let converter = dump.load((Expiry::Held(holds), selection), target).await?;
            stream.translator = Translator::new(holds, selection, converter.stream_database);
            if let (Some(replay), Expiry::Held(holds)) = (&mut replay, converter.expiry) {
                replay.holds = holds;
            }
        }
        self.say_loaded();
        Ok(())
    }

    async fn loaded<'a>(&self, shards: &'a [Shard], replay: &'a SharedReplay) -> Loaded<'a> {
        let target = &mut replay.lock().await.target;
        target.expects_repair = !self.args.no_compare;
        self.report.begin(Stage::Following);
        self.report.progress().is_following = true;
        let sides = Sides::new(shards, &self.target, target.marker(), &self.report);
        Loaded { shards, replay, sides, evicted: None }
    }

    /// Ends the replay. This runs also if the source is lost, because the target may then have the
    /// only copy.
    async fn close(&self, streams: &mut [Stream], replay: &mut Replay, has_failed: bool) -> Result {
        for stream in streams {
            if has_failed && let Err(error) = stream.apply_received(replay).await {
                self.report.warn(&error.to_string());
            }
            stream.close(replay).await?;
        }
        (replay.is_closed, self.report.progress().is_following) = (true, false);
        let commands = counted(self.report.progress().commands, "command");
        self.report.say(&format!("applied {commands} after the dump"));
        replay.target.finish().await?;
        if replay.target.is_holding() {
            release(&self.target, replay.holds, None, &self.report).await?;
            replay.target.note_hold(false).await?;
        }
        Ok(())
    }

    /// Imports from a source that forbids replication.
    async fn scan(
        &self,
        shards: &[Shard],
        replay: Option<&SharedReplay>,
        signals: &mut Signals,
    ) -> Result {
        let (args, report) = (&self.args, &self.report);
        if args.no_compare && !args.dry_run {
            let error = Error::new("the source forbids PSYNC, so the import needs its comparison");
            return Err(error.with_hint("leave out --no-compare, or allow +psync and +replconf"));
        }
        let open = async {
            let mut scanner = Scanner::open(shards, replay, report).await?;
            if !args.no_follow {
                scanner.listen().await?;
            }
            Ok(scanner)
        };
        let scanner = signals.interrupt(open).await?;
        report.say("scanning its keys, because it forbids PSYNC");
        let load = async {
            if let Some(replay) = replay {
                self.prepare(&mut replay.lock().await.target).await?;
            }
            report.begin(Stage::Scanning);
            listening(&scanner, shards, scanner.load()).await
        };
        signals.interrupt(load).await.map_err(|it| self.partial(it))?;
        self.say_loaded();
        let Some(replay) = replay else {
            return Ok(());
        };
        let mut it = self.loaded(shards, replay).await;
        report.progress().is_scanning = true;
        let mut followed = Ok(());
        if !args.no_follow {
            report.say(FOLLOWING);
            let stop = listening(&scanner, shards, signals.stopped());
            followed = tokio::select! {
                Err(error) = scanner.follow() => Err(error),
                outcome = when_idle(replay, stop) => outcome,
            };
        }
        if followed.is_ok() && signals.has_hung_up {
            followed = Err(Error::new("the terminal was closed"));
        }
        if followed.is_ok() {
            report.say("cutting over");
            it.evicted = evictions_if_reachable(shards).await;
            let drain = async {
                cluster::confirm(shards).await?;
                scanner.drain().await
            };
            followed = signals.interrupt(listening(&scanner, shards, drain)).await;
        }
        // From here on a failover fails the comparison, whose cursors it would invalidate.
        let has_fields = scanner.has_field_deadlines();
        drop(scanner);
        report.progress().is_following = false;
        let mut closed = replay.lock().await;
        (closed.is_inexact, closed.holds.has_fields) = (true, has_fields);
        let finished = signals.interrupt_unless_hung_up(closed.target.finish()).await;
        followed.and(finished).map_err(|it| it.with_hint(OUTDATED))?;
        drop(closed);
        self.compare(&it, None, signals).await?;
        self.conclude(&it, false).await
    }

    /// Compares the keys with these names, or all. If the replay may have been inexact, it first
    /// copies the keys that differ again; the second comparison then still notices writers that
    /// were not stopped.
    async fn compare(
        &self,
        it: &Loaded<'_>,
        names: Option<&[Bytes]>,
        signals: &mut Signals,
    ) -> Result {
        let learned = signals.interrupt(it.sides.learn_version()).await;
        learned.map_err(|it| it.with_hint(UNCOMPARED))?;
        self.report.say(&match names {
            Some(names) => format!("checking {}", counted(names.len() as u64, "changed key")),
            None => "checking all keys".to_owned(),
        });
        let (scope, has_fields) = {
            let replay = it.replay.lock().await;
            (replay.repair_scope(&it.sides, &self.report), replay.holds.has_fields)
        };
        if let Some(scope) = scope {
            let repair = Repair::at_cut_over(scope, it.replay, it.evicted.unwrap_or(0));
            let repaired = signals.interrupt(async {
                it.sides.pass(Action::Repair(&repair), has_fields).last(names).await?;
                repair.finish().await
            });
            if !repaired.await.map_err(|it| it.with_hint(UNREPAIRED))? {
                return Ok(());
            }
        }
        let pass = it.sides.pass(Action::Report, has_fields);
        signals.interrupt(pass.last(names)).await.map_err(|it| it.with_hint(UNCOMPARED))
    }

    /// Compares the keys that the source has written since the cut-over, apart from `compared`.
    /// Most have only expired; the others show that a writer was not stopped.
    async fn compare_late(
        &self,
        it: &Loaded<'_>,
        (changes, epoch): (&Changes, u64),
        compared: &HashSet<Bytes>,
    ) -> Result {
        if changes.epoch() != epoch {
            return Err(Error::new("the source was flushed, or failed over, during the cut-over"));
        }
        let mut names = changes.take();
        names.retain(|name| !compared.contains(name));
        let pass = it.sides.pass(Action::Report, it.replay.lock().await.holds.has_fields);
        pass.some(&names, |database| changes.covers(database)).await
    }

    /// `is_incremental` means that most keys were compared before the cut-over.
    async fn conclude(&self, it: &Loaded<'_>, is_incremental: bool) -> Result {
        let report = &self.report;
        if let Some((now, before)) = evictions_if_reachable(it.shards).await.zip(it.evicted)
            && now > before
        {
            let keys = counted(now - before, "key");
            report.warn(&format!(
                "the source evicted {keys} during the cut-over; keys that it lacks stay in the \
                 cluster, whether they were evicted or are stale"
            ));
        }
        let progress = *report.progress();
        if progress.copied_again > 0 {
            report.say(&format!("copied {} again", counted(progress.copied_again, "key")));
        }
        let keys = if is_incremental { it.sides.source_keys().await? } else { progress.done };
        let (keys, found) = (counted(keys, "key"), counted(progress.differences, "difference"));
        report.say(&format!("compared {keys}: {found}"));
        Ok(())
    }

    /// Runs before the first write.
    pub(super) async fn prepare(&self, target: &mut Target) -> Result {
        self.report.progress().has_written = true;
        if self.args.flush { target.flush().await } else { Ok(()) }
    }
}

/// Runs a step while the source's failovers are followed, and its resharding is refused.
async fn watching(shards: &[Shard], step: impl Future<Output = Result>) -> Result {
    tokio::select! {
        outcome = Box::pin(step) => outcome,
        error = Box::pin(cluster::watch(shards)) => Err(error),
    }
}

/// As [`watching`], and it also fails once the source sends no notifications.
async fn listening(
    scanner: &Scanner<'_>,
    shards: &[Shard],
    step: impl Future<Output = Result>,
) -> Result {
    tokio::select! {
        outcome = watching(shards, step) => outcome,
        error = scanner.failure() => Err(error),
    }
}

/// Waits until the target has every write of the primaries that the source itself agrees on.
async fn drained(shards: &[Shard], positions: &Positions) -> Result {
    let primaries = || Vec::from_iter(shards.iter().map(|it| it.endpoint.address(0)));
    let drain = async {
        loop {
            let before = primaries();
            positions.catch_up().await?;
            cluster::confirm(shards).await?;
            if before == primaries() {
                return Ok(());
            }
        }
    };
    watching(shards, drain).await
}
