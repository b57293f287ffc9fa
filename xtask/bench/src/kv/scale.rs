//! Memory and restart time with many keys. Each is measured once, because loading takes long.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::BenchArgs;
use crate::kv::VALUE_BYTES;
use crate::process::{resident_bytes, wait_until, wait_until_idle};
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::System::{self, Etcd3, Kontiki1, Kontiki3, Valkey};
use crate::systems::{Programs, Running, ask};

/// The pause between the end of background work and measuring memory. Allocators release theirs in
/// it, and a node moves its watch history to disk after about five idle seconds.
const REST: Duration = Duration::from_secs(10);

const UNDER_LOAD: &str = "1 node, after a crash under load";

/// With a tenth as many keys as otherwise, that is 3 GB by default.
const LONG_VALUE_BYTES: u32 = 3_000;

/// A system with some number of keys.
#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    /// Resident MB of all processes, and of the largest.
    total: Option<f64>,
    largest: Option<f64>,
    /// Seconds from the start to the first read, after SIGKILL and after a clean shutdown.
    crashed: Option<f64>,
    stopped: Option<f64>,
}

pub(super) fn run(programs: &Programs, systems: &[System], args: &BenchArgs) -> Result<Table> {
    let large = if args.quick { args.keys / 5 } else { args.keys };
    let small = large / 10;
    let of = |system: System, keys| match systems.contains(&system) {
        true => measure(programs, system, keys).context(system.name()),
        false => Ok(Measured::default()),
    };
    let (valkey, one) = (of(Valkey, small)?, of(Kontiki1, small)?);
    let (three, etcd) = (of(Kontiki3, small)?, of(Etcd3, small)?);
    let (valkey_large, one_large) = (of(Valkey, large)?, of(Kontiki1, large)?);
    let interrupted = |keys, value_bytes| match systems.contains(&Kontiki1) {
        true => crash_under_load(programs, keys, value_bytes),
        false => Ok(Measured::default()),
    };
    let short = interrupted(large, VALUE_BYTES)?;
    let long = interrupted(small, LONG_VALUE_BYTES)?;

    let [small, large] = [small, large].map(|keys| number(Some(keys as f64)));
    let memory = |keys, nodes, both, peer: System, aim| {
        let what = format!("memory, {keys} keys, {nodes}");
        Row::at_most(&what, both, peer.name(), "MB").with_ratio_at_most(aim)
    };
    let restart = |keys, how, both| {
        let what = format!("restart, {keys} keys, {how}");
        Row::at_most(&what, both, Valkey.name(), "s").reported()
    };
    let (largest, all) = ((three.largest, valkey.total), (three.total, etcd.total));
    let at_large = |of: fn(Measured) -> Option<f64>| (of(one_large), of(valkey_large));
    let of_long = format!("{small} long");
    let mut rows = vec![
        memory(&small, "1 node", (one.total, valkey.total), Valkey, 1.6),
        memory(&small, "the largest of 3 nodes", largest, Valkey, 1.6),
        memory(&small, "all 3 nodes", all, Etcd3, 1.0),
        memory(&large, "1 node", at_large(|it| it.total), Valkey, 1.1),
        restart(&large, "1 node, after a shutdown", at_large(|it| it.stopped)).with_at_most(2.0),
        restart(&large, "1 node, after a crash", at_large(|it| it.crashed)),
        restart(&large, UNDER_LOAD, (short.crashed, None)),
        restart(&of_long, "1 node, after a shutdown", (long.stopped, None)).with_at_most(2.0),
        restart(&of_long, UNDER_LOAD, (long.crashed, None)),
        restart(&small, "3 nodes, after a crash", (three.crashed, valkey.crashed))
            .with_at_most(5.0),
    ];
    rows.retain(|row| row.kontiki.is_some());
    Ok(Table {
        name: "kv-scale",
        title: "Memory and restart",
        method: format!(
            "Keys take 16 B, and values {VALUE_BYTES} B of mostly random characters. Memory is the resident set,\n\
             {rest} s after loading and its background work have ended. A restart lasts from starting the\n\
             process to its first successful `GET`, with a warm page cache. A *crash* is a SIGKILL of\n\
             all nodes, which then replay the log since their last checkpoint; a *shutdown* writes a\n\
             checkpoint and leaves nothing to replay. Valkey replays its append-only file in both cases.\n\
             *Under load*, the crash comes right after the last write. *Long* keys have values of {LONG_VALUE_BYTES} B.\n\
             The peers are {valkey} and {etcd}. Each figure is from one run.",
            rest = REST.as_secs(),
            valkey = Valkey.version(),
            etcd = Etcd3.version(),
        ),
        rows,
        command: format!("{} --keys {}", args.command_once(&[Rows::Scale]), args.keys),
    })
}

fn measure(programs: &Programs, system: System, keys: u64) -> Result<Measured> {
    eprintln!("{keys} keys: {}", system.name());
    let mut running = programs.start(system)?;
    programs.fill_random(&running, keys, VALUE_BYTES)?;
    wait_until_idle(&running.pids());
    thread::sleep(REST);
    let megabytes = |pids: &[u32]| resident_bytes(pids) as f64 / 1e6;
    let mut measured = Measured {
        total: Some(megabytes(&running.pids())),
        largest: running.pids().chunks(1).map(megabytes).reduce(f64::max),
        ..Measured::default()
    };
    if system != Etcd3 {
        running.kill()?;
        measured.crashed = Some(restart(programs, &mut running, keys)?);
    }
    if matches!(system, Kontiki1 | Valkey) {
        running.shut_down()?;
        measured.stopped = Some(restart(programs, &mut running, keys)?);
    }
    eprintln!("  {measured:?}");
    Ok(measured)
}

/// Restarts one node that is killed right after its load, when a checkpoint may be unfinished.
fn crash_under_load(programs: &Programs, keys: u64, value_bytes: u32) -> Result<Measured> {
    eprintln!("{keys} keys of {value_bytes} B: a crash under load");
    let mut running = programs.start(Kontiki1)?;
    programs.fill_random(&running, keys, value_bytes)?;
    running.kill()?;
    let crashed = Some(restart(programs, &mut running, keys)?);
    running.shut_down()?;
    Ok(Measured {
        crashed,
        stopped: Some(restart(programs, &mut running, keys)?),
        ..Measured::default()
    })
}

/// Starts a stopped system, and returns the seconds until it served the key that was written last.
fn restart(programs: &Programs, running: &mut Running, keys: u64) -> Result<f64> {
    let began = Instant::now();
    programs.start_again(running)?;
    let port = running.resp_port.context("the system speaks RESP")?;
    let (key, start) = (format!("key:{:012}", keys - 1), format!("{:016x}", keys - 1));
    wait_until("the first read", || {
        Ok(ask(port, &["GET", &key]).is_ok_and(|value| value.starts_with(&start)))
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let size = ask(port, &["DBSIZE"])?;
    ensure!(size == keys.to_string(), "after the restart there are {size} keys, not {keys}");
    Ok(seconds)
}
