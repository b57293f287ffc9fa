//! `kontiki recover` without directories: recovers the groups of a running cluster that have lost
//! their majority. The nodes do the work, so the command may be interrupted and repeated.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use cli_base::{note, say};
use kv::client::{Client, Configuration, Outcome};
use kv_proto::shard::v1::{LostGroup, RecoverRequest, Recovery};
use tokio::time::sleep;

use super::RecoverArgs;
use crate::client::committed;
use crate::counted::counted;
use crate::date::Date;
use crate::error::Hint;
use crate::shard::set;

const POLL_PERIOD: Duration = Duration::from_millis(200);

pub(super) async fn run(args: &RecoverArgs, lost: &BTreeSet<u64>) -> Result<ExitCode> {
    let client = args.client.connect()?;
    check_leader(&client).await?;
    let (ids, force) = (Vec::from_iter(lost.iter().copied()), args.force);
    let request = |dry_run| RecoverRequest { lost: ids.clone(), force, dry_run };
    let groups = answer(client.recover(request(true)).await)?.groups;
    if groups.is_empty() {
        say!("no group needs a recovery: each has a majority without these nodes");
    } else {
        note!("{}", preview(&groups));
    }
    if args.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(
        force || groups.iter().all(|it| it.missing.is_empty()),
        Hint::new(
            "some slots have no surviving replica; nothing was changed",
            "bring back one of the lost nodes; --force opens these slots without their keys"
        )
    );
    let mut awaited = BTreeSet::new();
    if !groups.is_empty() {
        let begun = answer(client.recover(request(false)).await)?.groups;
        awaited.extend(begun.iter().map(|it| it.group));
    }
    wait(&client, &awaited, lost).await?;
    say!("give each lost node an empty directory, and replace it: kontiki member replace ID");
    Ok(ExitCode::SUCCESS)
}

/// Only the recovery from directories helps if groups 0 and 1 have lost their majority too.
async fn check_leader(client: &Client) -> Result<()> {
    let outcome = client.shards(None).await;
    if !matches!(outcome, Outcome::Committed(_)) {
        let statuses = client.status_of_all().await.into_iter().filter_map(|(_, it)| it.ok());
        let leaders = Vec::from_iter(statuses.map(|it| it.leader));
        if !leaders.is_empty() && leaders.iter().all(|leader| *leader == 0) {
            bail!(Hint::new(
                "the cluster has no leader, so it cannot recover single groups; nothing was changed",
                "stop all nodes, and name the survivors' directories: see `kontiki recover --help`"
            ));
        }
    }
    committed(outcome).map(drop)
}

/// Every request of this command may be repeated.
fn answer<T>(outcome: Outcome<T>) -> Result<T> {
    match outcome {
        Outcome::Unknown(failed) => Err(anyhow!(Hint::new(
            failed.to_string(),
            "run the same command again: a recovery that has begun goes on without it"
        ))),
        known => committed(known),
    }
}

/// What survives of each group, and what may be missing.
fn preview(groups: &[LostGroup]) -> String {
    let (mut found, mut warnings) = (Vec::new(), Vec::new());
    for lost in groups {
        let LostGroup { group, survivor, revision, archived, .. } = *lost;
        let slots = counted(set(&lost.slots).len() as u64, "slot");
        found.push(match survivor {
            _ if lost.abandoned => format!("group {group} ({slots}): its recovery has begun"),
            0 => format!("group {group} ({slots}): no replica has survived"),
            _ => format!(
                "group {group} ({slots}): node {survivor} has it up to revision {revision}, \
                 written on {}",
                Date(lost.date_ms)
            ),
        });
        if lost.abandoned {
            warnings.push(format!("Writes to group {group} that no survivor has are lost."));
        } else if survivor != 0 {
            warnings.push(format!("Writes to group {group} after revision {revision} are lost."));
        }
        if !lost.missing.is_empty() {
            let missing = set(&lost.missing);
            warnings.push(format!(
                "The keys of the slots {missing} are on no surviving node. Only a backup or the \
                 archive can have them."
            ));
        }
        if archived > revision && !lost.abandoned {
            warnings.push(format!(
                "The archive has group {group} up to revision {archived}: see `kontiki backup list`."
            ));
        }
    }
    warnings.push("A cross-shard transaction near the failure may be partially applied.".into());
    warnings.push("The last writes may be kept although their clients got an error.".into());
    format!(
        "{}\n\nWARNING: WRITES MAY BE MISSING.\n  * {}\n",
        found.join("\n"),
        warnings.join("\n  * ")
    )
}

/// Reports each step, until the `awaited` groups are recovered and no successor lacks replicas.
/// Earlier results are repeated, because the command that began them may have been interrupted.
async fn wait(client: &Client, awaited: &BTreeSet<u64>, lost: &BTreeSet<u64>) -> Result<()> {
    let (mut shown, mut reported) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let configuration = answer(client.shards(None).await)?;
        let mut is_complete = true;
        for recovery in &configuration.recoveries {
            if recovery.done && reported.insert(recovery.group) {
                let when = if awaited.contains(&recovery.group) { "" } else { "earlier: " };
                say!("{when}{}", result(recovery));
            }
            if let Some(step) = pending_step(&configuration, recovery, lost) {
                is_complete = false;
                if shown.insert(step.clone()) {
                    note!("{step}");
                }
            }
        }
        if is_complete {
            return Ok(());
        }
        sleep(POLL_PERIOD).await;
    }
}

fn result(recovery: &Recovery) -> String {
    let Recovery { group, successor, heir, revision, .. } = recovery;
    let mut text = format!(
        "group {successor} has the slots of group {group}, as of revision {revision} on node {heir}"
    );
    if !recovery.emptied.is_empty() {
        text += &format!("; the slots {} have lost their keys", set(&recovery.emptied));
    }
    text
}

/// The step of a recovery that is in progress.
pub(crate) fn progress(recovery: &Recovery) -> String {
    let Recovery { group, successor, heir, .. } = recovery;
    match recovery.awaited.first() {
        Some(node) => format!("the recovery of group {group} waits for node {node}"),
        None => format!("node {heir} builds group {successor} in the place of group {group}"),
    }
}

/// What a recovery is waiting for, if anything.
fn pending_step(
    configuration: &Configuration,
    recovery: &Recovery,
    lost: &BTreeSet<u64>,
) -> Option<String> {
    let successor = recovery.successor;
    if !recovery.done {
        return Some(progress(recovery));
    }
    let group_of = |id: u64| configuration.groups.iter().find(|it| it.id == id);
    let may_host = |it: &&u64| !lost.contains(it) && !configuration.drained.contains(it);
    let hosts = group_of(1)?.nodes.iter().filter(may_host).count();
    let new = group_of(successor)?;
    let is_short = new.nodes.len() < hosts.min(new.replicas_wanted as usize);
    (is_short || !new.before.is_empty())
        .then(|| format!("group {successor} is getting its replicas"))
}
