//! `cargo xtask chaos`: fault injection into a cluster of real processes, with clients at every
//! frontend.
//!
//! The run itself is a test of the `kontiki` package, which the suite runs for some seconds. Here
//! it runs for minutes, in namespaces that give each node its own network, disk and clock.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use xtask::sh;

use crate::report;

const TEST: &str = "chaos::every_answer_can_be_explained_whatever_breaks";
/// The test for more than [`SMALL_NODES_MAX`] nodes. It needs no namespaces.
const LARGE_TEST: &str =
    "chaos::large::a_cluster_grows_beyond_sixteen_nodes_and_survives_the_loss_of_a_zone";
const LOST_DISKS_TEST: &str =
    "chaos::lost_disks::two_groups_are_recovered_from_two_lost_disks_while_the_others_serve";
const SMALL_NODES_MAX: u16 = 16;
/// The `unshare` flags that isolate the test, so that its mounts, links and processes are removed
/// however it ends.
const NAMESPACES: [&str; 6] =
    ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
const EPISODES: [&str; 10] = [
    "power-loss",
    "broken-link",
    "narrow-link",
    "isolation",
    "eviction",
    "bit-flip",
    "truncation",
    "slow-disk",
    "full-disk",
    "none",
];
const TITLE: &str = "Fault injection";
const TITLE_OF_GROUPS: &str = "Fault injection during slot migration";
const TITLE_OF_LARGE: &str = "Fault injection into a large cluster";
const TITLE_OF_LOST_DISKS: &str = "Recovery from two lost disks";
const TITLE_OF_READ_LEASES: &str = "Fault injection with read leases";

/// Arguments of `cargo xtask chaos`.
#[derive(Args, Debug)]
pub(crate) struct ChaosArgs {
    /// How long faults are injected. The last episode is played to its end.
    #[arg(long, default_value_t = 2.0, value_parser = minutes)]
    minutes: f64,
    /// Seeds the fault schedule and the clients' requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many nodes. More than 16 grow from three, and then lose a standby, the leader and a zone.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=99))]
    nodes: u16,
    /// With more than one, slots move between the groups all the time, and a member is drained before it is replaced.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    groups: u16,
    /// Instead, lose two disks of more than 16 nodes, and recover the two groups that lose their majority.
    #[arg(long)]
    lost_disks: bool,
    /// The lease policy; the cluster's default if omitted.
    #[arg(long, value_parser = ["promised", "off", "wait-out", "log", "everywhere"])]
    lease: Option<String>,
    /// The lasting faults to play in turn, or `none`; all if omitted.
    #[arg(long, value_delimiter = ',', value_parser = EPISODES)]
    episodes: Vec<String>,
    /// The most calls per second of one client, on average.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    rate: u16,
    /// Test this binary, such as an earlier release, instead of the debug build. Implies --dry.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Write nothing under bench/results/.
    #[arg(long)]
    dry: bool,
}

fn minutes(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(minutes) if (0.1..=1_440.0).contains(&minutes) => Ok(minutes),
        _ => Err("a number from 0.1 to 1440".to_owned()),
    }
}

/// Runs the test, and writes its results to bench/results.
pub(crate) fn run(args: &ChaosArgs) -> Result<()> {
    let is_large = args.nodes > SMALL_NODES_MAX;
    ensure!(
        !is_large || args.groups >= 8,
        "more than {SMALL_NODES_MAX} nodes need --groups 8 or more"
    );
    ensure!(is_large || !args.lost_disks, "--lost-disks needs more than {SMALL_NODES_MAX} nodes");
    let binary = match &args.binary {
        Some(binary) => Some(fs::canonicalize(binary).context("--binary")?),
        None => is_large.then(optimized_binary).transpose()?,
    };
    let binary = binary.as_deref().map(Path::to_string_lossy);
    let directory = sh::root().join("target/chaos").join(args.seed.to_string());
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
    }
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let place = directory.to_str();
    let place = place.with_context(|| format!("{} is not text", directory.display()))?;
    let cargo = sh::cargo();
    let test = ["test", "--quiet", "--package", "kontiki", "--package", "features", "--test", "it"];
    sh::run_cargo(&[&test[..], &["--no-run"]].concat(), &[])?;

    let alone = !is_large && sh::have("unshare", &[&NAMESPACES[..], &["true"]].concat());
    if !alone && !is_large {
        println!(
            "no namespaces, which need root and `unshare`: all nodes share a network, a disk and a clock, without faults"
        );
    }
    let seconds = format!("{:.0}", args.minutes * 60.0);
    let (seed, nodes) = (args.seed.to_string(), args.nodes.to_string());
    let (groups, rate) = (args.groups.to_string(), args.rate.to_string());
    let episodes = args.episodes.join(",");
    let mut env = vec![
        ("KONTIKI_CHAOS_SECONDS", seconds.as_str()),
        ("KONTIKI_CHAOS_SEED", &seed),
        ("KONTIKI_CHAOS_NODES", &nodes),
        ("KONTIKI_CHAOS_GROUPS", &groups),
        ("KONTIKI_CHAOS_RATE", &rate),
        ("KONTIKI_CHAOS_DIRECTORY", place),
    ];
    env.extend(args.lease.as_deref().map(|it| ("KONTIKI_CHAOS_LEASE", it)));
    env.extend(binary.as_deref().map(|it| ("KONTIKI_CHAOS_BINARY", it)));
    env.extend((!episodes.is_empty()).then_some(("KONTIKI_CHAOS_EPISODES", episodes.as_str())));
    let large_test = if args.lost_disks { LOST_DISKS_TEST } else { LARGE_TEST };
    let name = if is_large { large_test } else { TEST };
    let run = [&test[..], &["--", name, "--exact", "--nocapture"]].concat();
    let result = if alone {
        env.push(("KONTIKI_CHAOS_ALONE", "1"));
        let words = [&NAMESPACES[..], &[cargo.as_str()], &run].concat();
        sh::run("unshare", &words, &env)
    } else {
        sh::run(&cargo, &run, &env)
    };
    println!("the history and the logs of the nodes: {place}");
    result?;
    if args.dry || args.binary.is_some() {
        return Ok(());
    }
    save(args, &directory, alone)
}

/// Dozens of unoptimized nodes would overload a machine even while they are idle.
fn optimized_binary() -> Result<PathBuf> {
    if let Some(program) = crate::prebuilt("kontiki-db") {
        return Ok(program);
    }
    sh::run_cargo(&["build", "--quiet", "--release", "--package", "kontiki-db"], &[])?;
    Ok(sh::root().join("target/release/kontiki-db"))
}

/// Saves the results. `alone` is true if the nodes ran in separate namespaces.
fn save(args: &ChaosArgs, directory: &Path, alone: bool) -> Result<()> {
    let ChaosArgs { seed, nodes, groups, rate, .. } = args;
    let seconds = (args.minutes * 60.0).round();
    let summary = directory.join("summary.md");
    let summary = fs::read_to_string(&summary).with_context(|| summary.display().to_string())?;
    if args.lost_disks {
        let section = format!(
            "## {TITLE_OF_LOST_DISKS}\n\n\
            Two of {nodes} nodes lost their disks under load, and two of {groups} groups their \
            majority. {summary}\n\
            Command: `cargo xtask chaos --nodes {nodes} --groups {groups} --lost-disks`. {}\n",
            report::circumstances()
        );
        return report::save_section(TITLE_OF_LOST_DISKS, &section, TITLE);
    }
    if *nodes > SMALL_NODES_MAX {
        let section = format!(
            "## {TITLE_OF_LARGE}\n\n\
            The histories were linearizable and strictly serializable. {summary}\n\
            Command: `cargo xtask chaos --nodes {nodes} --groups {groups}`. {}\n",
            report::circumstances()
        );
        return report::save_section(TITLE_OF_LARGE, &section, TITLE);
    }
    let lease = args.lease.as_ref().map(|it| format!(" --lease {it}"));
    let command = format!(
        "cargo xtask chaos --minutes {} --seed {seed} --nodes {nodes} --groups {groups} --rate {rate}{}{}",
        args.minutes,
        lease.unwrap_or_default(),
        String::from_iter(args.episodes.iter().map(|it| format!(" --episodes {it}")))
    );
    let machines = if alone { ", each with its own faulty network, disk and clock" } else { "" };
    let title = if args.lease.as_deref() == Some("everywhere") {
        TITLE_OF_READ_LEASES
    } else if args.groups > 1 {
        TITLE_OF_GROUPS
    } else {
        TITLE
    };
    let section = format!(
        "## {title}\n\n\
        {nodes} real nodes{machines}, and two clients of each kind for {seconds} s\n\
        ([how](../internals/simulation.md#real-processes)). The history was linearizable.\n\n\
        {summary}\nCommand: `{command}`. {}\n",
        report::circumstances()
    );
    report::save_section(title, &section, TITLE)
}
