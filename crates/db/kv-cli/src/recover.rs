//! `kontiki recover` with directories: builds a new cluster from them after a permanent loss of
//! quorum.

pub(crate) mod online;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use cli_base::note;
use kv_node::survivor::{Lost, Revived, Survivor, SurvivorError};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use stdx::NodeId;

use crate::client::ClientArgs;
use crate::counted::counted;
use crate::date::Date;
use crate::error::Hint;
use crate::up::SHAPE_FILE;

/// Recover from the permanent loss of a majority.
///
/// As long as a majority may come back, wait for it: then nothing is lost. Writes that only the lost
/// nodes had are gone, and this command reports what may be missing.
///
/// Without directories, it recovers the groups of a running sharded cluster that have lost their
/// majority, while the other groups serve. Each continues as a new group, from its best surviving
/// replica, and the lost nodes are banned. If it is interrupted, run it again.
///
/// If the cluster itself has no leader, stop all nodes, and name the directories of all that have
/// survived, also of those on other machines: one that is left out may hold acknowledged writes that
/// the others lack. Each group is copied from the directory with its longest log, into a single-node
/// cluster with one group. The old directories are kept.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
#[command(after_help = "Examples:
  kontiki recover --lost 7,12
  kontiki recover /var/lib/kontiki /mnt/node-4 --in-place --lost 1,2,5
  kontiki recover /data/node-3 --into /data/new --lost 1,2

After a recovery from directories, move those of the other survivors aside, and start all nodes
with their usual settings. They join the recovered node by themselves.")]
pub(crate) struct RecoverArgs {
    /// Data directories of the surviving nodes, or the directory of a `kontiki up`
    #[arg(value_name = "DIR", requires = "target")]
    from: Vec<PathBuf>,
    /// The data directory to create for the new cluster's node
    #[arg(long, value_name = "DIR", group = "target", requires = "from")]
    into: Option<PathBuf>,
    /// Put the new cluster in place of the first DIR, and keep that as DIR.before-recovery
    #[arg(long, group = "target", requires = "from")]
    in_place: bool,
    /// The id of the new cluster's node [default: that of the first DIR with --in-place, or else
    /// of the directory that is copied]
    #[arg(long, value_name = "ID", requires = "from", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// The members whose data is lost for good. With directories, every other member's must be named
    #[arg(long, value_name = "ID,..", value_parser = parse_ids, required_unless_present = "from")]
    lost: Option<BTreeSet<u64>>,
    /// Afterwards, rename each further DIR to DIR.before-recovery, so that its node starts empty
    #[arg(long, requires = "in_place", conflicts_with = "into")]
    move_aside: bool,
    /// Continue even if the given nodes form a majority, which needs no recovery, or some slots are
    /// missing
    #[arg(long)]
    force: bool,
    /// Without directories: only report what a recovery would keep
    #[arg(long, conflicts_with = "from")]
    dry_run: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: &RecoverArgs) -> Result<ExitCode> {
    match &args.lost {
        Some(lost) if args.from.is_empty() => online::run(args, lost).await,
        _ => run_offline(args),
    }
}

fn run_offline(args: &RecoverArgs) -> Result<ExitCode> {
    let mut survivors = Vec::new();
    for dir in args.from.iter().flat_map(|dir| nodes_in(dir)) {
        survivors.push(Survivor::open(&dir).map_err(explain)?);
    }
    check(&survivors, args.force)?;
    let first = (survivors[0].node(), survivors[0].dir().to_path_buf());
    let into = args.into.clone().map_or_else(|| beside(&first.1), Ok)?;
    let further = survivors.iter().skip(1).filter(|_| args.move_aside);
    let moves = further.map(|it| Ok((it.dir().to_path_buf(), beside(it.dir())?)));
    let moves = moves.collect::<Result<Vec<_>>>()?;
    account_for_members(&survivors, args.lost.as_ref())?;
    if survivors.len() > 1 {
        read_damaged_logs(&mut survivors, &into);
    }
    for survivor in &survivors {
        note!("{}", describe(survivor));
    }
    let best = survivors
        .iter()
        .max_by_key(|it| it.rank())
        .ok_or_else(|| anyhow!("no data directory was given"))?;
    let (node, mut old) = (best.node(), best.dir().to_path_buf());
    let is_here = |node| survivors.iter().any(|it| it.node() == node && it.damage().is_none());
    let lost = best.voters_and_standbys().into_iter().filter(|it| *it != node && !is_here(*it));
    let lost = lost.map(|node| node.get().to_string());
    let lost = lost.collect::<Vec<_>>().join(", ");
    let node = args.node_id.map_or(if args.in_place { first.0 } else { node }, NodeId::new);
    for survivor in &mut survivors {
        survivor.revive_as(node);
    }
    let has_groups = survivors.iter().any(Survivor::has_groups);
    let revived = if has_groups {
        let lost = if args.force { Lost::Accept } else { Lost::Refuse };
        Survivor::revive_together(&survivors, &into, lost)
    } else {
        let best = survivors.into_iter().max_by_key(Survivor::rank);
        best.expect("it was just found").revive(&into)
    };
    let revived = revived.map_err(explain)?;
    let mut new = into;
    if args.in_place {
        swap(&new, &first.1)?;
        (old, new) = (new, first.1);
    }
    for (dir, aside) in &moves {
        let moved = fs::rename(dir, aside).and_then(|()| files::sync_names_around(aside));
        moved.with_context(|| format!("the recovery is complete, but {} stays", dir.display()))?;
        note!("moved {} to {}", dir.display(), aside.display());
    }
    report(&revived, &new);
    note!("{}", warning(&revived, &lost).trim_end());
    writeln!(
        io::stdout(),
        "\nstart it with its usual settings and\n  kontiki serve --node-id {} --data-dir {}\n\
         move the other nodes' directories aside, and start them: they join it\n\
         never restart a node of the old cluster, such as {}",
        node.get(),
        new.display(),
        old.display()
    )?;
    Ok(ExitCode::SUCCESS)
}

/// Tells what the directory `new` holds.
fn report(revived: &Revived, new: &Path) {
    note!(
        "\n{} holds cluster {:016x}: {} as of revision {}, written on {}\n",
        new.display(),
        revived.cluster,
        counted(revived.keys, "key"),
        revived.revision.get(),
        Date(revived.date_ms)
    );
    for found in &revived.groups {
        note!(
            "group {}: as of revision {}, from node {}",
            found.group.get(),
            found.revision.get(),
            found.node.get()
        );
    }
}

fn parse_ids(text: &str) -> Result<BTreeSet<u64>, String> {
    let ids = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    ids.map(|id| id.parse().map_err(|_| format!("`{id}` is not a node's id"))).collect()
}

/// Makes sure that no survivor is left out by mistake, before anything is changed.
fn account_for_members(survivors: &[Survivor], lost: Option<&BTreeSet<u64>>) -> Result<()> {
    let newest = survivors.iter().max_by_key(|it| it.rank());
    let members = newest.into_iter().flat_map(Survivor::voters_and_standbys);
    let unnamed = members.filter(|id| survivors.iter().all(|it| it.node() != *id));
    let unnamed = unnamed.map(NodeId::get).collect::<Vec<_>>();
    let unknown = unnamed.iter().filter(|id| lost.is_none_or(|lost| !lost.contains(id)));
    let ids = Vec::from_iter(unknown.map(u64::to_string)).join(",");
    let all = Vec::from_iter(unnamed.iter().map(u64::to_string)).join(",");
    ensure!(
        ids.is_empty(),
        Hint::new(
            format!("no directory is named for these members: {ids}; nothing was changed"),
            format!(
                "a survivor may hold acknowledged writes that the others lack, so name its \
                 directory; pass --lost with the members that are lost for good (--lost {all})"
            ),
        )
    );
    Ok(())
}

/// The directory in which a recovery in place builds the new cluster, and then keeps the old one.
fn beside(dir: &Path) -> Result<PathBuf> {
    let real = dir.canonicalize().with_context(|| format!("cannot read {}", dir.display()))?;
    let device = |path: &Path| fs::metadata(path).map(|it| it.dev());
    ensure!(
        device(&real)? == device(&real.join(".."))?,
        Hint::new(
            format!("{} is a mount point, which cannot be replaced", dir.display()),
            "recover --into a new directory, and then exchange their contents"
        )
    );
    let mut name = real.into_os_string();
    name.push(".before-recovery");
    ensure!(
        !Path::new(&name).exists(),
        Hint::new(
            format!("an earlier recovery has left {}", name.display()),
            "to recover again, move that directory away"
        )
    );
    Ok(name.into())
}

/// Exchanges two directories atomically, so that the node's directory is never missing: a node that
/// is started in between would be empty.
fn swap(new: &Path, old: &Path) -> Result<()> {
    let swapped = old.canonicalize().and_then(|old| {
        renameat_with(CWD, new, CWD, &old, RenameFlags::EXCHANGE)?;
        files::sync_names_around(&old)
    });
    swapped.with_context(|| {
        Hint::new(
            format!("cannot put the new cluster in place of {}", old.display()),
            format!("it is complete in {}: exchange their contents by hand", new.display()),
        )
    })
}

/// Lets damaged logs compete with the others, using space beside the new directory.
fn read_damaged_logs(survivors: &mut [Survivor], into: &Path) {
    let scratch = into.ancestors().skip(1).find(|it| it.is_dir());
    for survivor in survivors.iter_mut().filter(|it| it.damage().is_some()) {
        if let Err(error) = survivor.read_up_to_damage(scratch.unwrap_or_else(|| Path::new("."))) {
            let (node, error) = (survivor.node().get(), stdx::error::describe(&error));
            note!("node {node} ranks last, because a copy of its log cannot be read: {error}");
        }
    }
}

/// The node directories within a `kontiki up` directory; otherwise the directory itself.
fn nodes_in(dir: &Path) -> Vec<PathBuf> {
    if !dir.join(SHAPE_FILE).is_file() {
        return vec![dir.to_path_buf()];
    }
    let names = fs::read_dir(dir).into_iter().flatten().flatten();
    let nodes = names.map(|name| name.path());
    let mut nodes: Vec<_> = nodes.filter(|node| node.join("IDENTITY").is_file()).collect();
    nodes.sort();
    nodes
}

fn check(survivors: &[Survivor], force: bool) -> Result<()> {
    ensure!(
        !survivors.is_empty(),
        Hint::new("no node data was found", "name the data directories of the surviving nodes")
    );
    let mut pairs = survivors.iter().flat_map(|one| survivors.iter().map(move |it| (one, it)));
    if let Some((first, other)) = pairs.find(|(one, other)| !one.shares_cluster_with(other)) {
        bail!(Hint::new(
            format!(
                "{} and {} belong to different clusters",
                first.dir().display(),
                other.dir().display()
            ),
            "recover one cluster at a time"
        ));
    }
    let sound = survivors.iter().filter(|it| it.damage().is_none());
    let voters = sound.filter(|it| it.members().contains(&it.node())).count();
    let members = survivors.iter().max_by_key(|it| it.last());
    let members = members.map_or(0, |it| it.members().len());
    if let Some(group) = Survivor::group_without_majority(survivors) {
        note!("group {} has no majority among these nodes", group.get());
        return Ok(());
    }
    ensure!(
        force || 2 * voters <= members,
        Hint::new(
            format!("{voters} of {members} nodes are here: that is a majority"),
            "start them as they are, and nothing is lost; replace the others one by one (`kontiki \
             member replace ID`). If one of several groups has lost all its replicas, then run \
             `kontiki recover --lost IDS`. --force creates a new cluster anyway"
        )
    );
    Ok(())
}

fn describe(survivor: &Survivor) -> String {
    let (node, dir) = (survivor.node().get(), survivor.dir().display());
    match (survivor.last(), survivor.damage()) {
        (Some((term, index)), _) => {
            let (term, index) = (term.get(), index.get());
            format!("node {node} in {dir}: its last entry is {index} of term {term}")
        }
        (None, Some(damage)) => {
            let (offset, file) = (damage.offset, damage.file.display());
            let usable = survivor.rank().0.map_or_else(String::new, |(term, index)| {
                format!(", after entry {} of term {}", index.get(), term.get())
            });
            format!("node {node} in {dir}: its log is damaged at byte {offset} of {file}{usable}")
        }
        (None, None) => format!("node {node} in {dir}: its log is empty"),
    }
}

/// The warning about data loss.
fn warning(revived: &Revived, lost: &str) -> String {
    let (revision, committed) = (revived.revision.get(), revived.committed.get());
    let mut text = "WARNING: WRITES MAY BE MISSING.\n".to_owned();
    if !lost.is_empty() {
        text.push_str(&format!(
            "  * Writes that the other nodes ({lost}) acknowledged after revision {revision} are lost.\n"
        ));
    }
    if !revived.groups.is_empty() {
        text.push_str(
            "  * The groups' logs end at different points in time: a cross-shard transaction may \
             be partially applied.\n",
        );
    }
    if !revived.lost.is_empty() {
        text.push_str(&format!(
            "  * The keys of the slots {} are in none of these directories: they are lost.\n",
            revived.lost
        ));
    }
    if let Some(damage) = &revived.damage {
        text.push_str(&format!(
            "  * The log is damaged at byte {} of {}: all later entries are lost.\n",
            damage.offset,
            damage.file.display()
        ));
    }
    if revision > committed {
        text.push_str(&format!(
            "  * Revisions {} to {revision} are kept. The last of them may be writes whose clients were \
             told that they failed.\n",
            committed + 1
        ));
    }
    text.push_str("  Check the data against your applications' records before you continue.\n");
    text
}

fn explain(error: SurvivorError) -> anyhow::Error {
    let hint = match &error {
        SurvivorError::NoNode { .. } => "name the data directory of a node, with IDENTITY in it",
        SurvivorError::Taken { .. } => "name a directory that does not exist yet",
        SurvivorError::Engine { .. } => {
            "take another node's directory, or restore a backup: kontiki restore FILE"
        }
        SurvivorError::Missing { .. } => {
            "name the directories of more nodes; --force makes a new cluster without these keys"
        }
        SurvivorError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
            "free some space, or name a directory on another disk: the partial copy was removed"
        }
        _ => return error.into(),
    };
    let message = error.to_string();
    anyhow!(error).context(Hint::new(message, hint))
}
