//! `cargo xtask bench wide`: every family of the database's commands, beside Valkey with the same
//! number of copies.

mod loads;
mod memory;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use self::loads::{FILL, LOADS, USERS};
use crate::process::{Server, wait_until_idle};
use crate::report::{Row, Table};
use crate::sweep::{
    CONNECTIONS, LARGE_VALUE_BYTES, Load, PIPELINE, Subject, Sweep, VALUE_BYTES, mean,
};
use crate::systems::{Programs, System};
use crate::{BenchArgs, valkey_cluster};

/// Followers apply a write after its reply.
const TAIL: Duration = Duration::from_millis(50);

/// The target of a load on one node, unless it has its own.
const LOAD_RATIO_MAX: f64 = 3.0;

/// A quadratic cost would give a ratio of 11.
const USERS_RATIO_MAX: f64 = 1.5;

const TOPOLOGIES: [Topology; 2] = [
    Topology { system: System::Kontiki1, name: "1 node", peer: "Valkey", copies: 1, aim: 1.25 },
    Topology {
        system: System::Sharded,
        name: "3 groups",
        peer: "Valkey, 2 replicas",
        copies: 3,
        aim: 2.5,
    },
];

#[derive(Clone, Copy, Debug)]
struct Topology {
    system: System,
    name: &'static str,
    peer: &'static str,
    copies: u16,
    /// The highest geometric mean of the ratios.
    aim: f64,
}

pub(super) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    ensure!(System::Valkey.is_available(), "the sweep needs its peer");
    let (programs, mut rows) = (Programs::build()?, Vec::new());
    let is_wanted = |it: &Topology| args.only.is_empty() || args.only.contains(&it.system);
    for topology in TOPOLOGIES.into_iter().filter(is_wanted) {
        let mut sweep = Sweep::new(LOADS, args, TAIL);
        for round in 1..=args.rounds {
            eprintln!("round {round} of {}: {}", args.rounds, topology.name);
            topology.round(&programs, &mut sweep).context(topology.name)?;
        }
        rows.extend(topology.rows(sweep.rows(topology.peer)));
        if args.wants_shape(USERS[0].name) {
            rows.push(topology.users(&programs)?);
        }
    }
    let table = Table {
        name: "wide",
        title: "Every family of commands",
        method: method(Sweep::new(LOADS, args, TAIL).duration),
        rows,
        command: args.command(&[]),
    };
    let mut tables = Vec::from_iter(table.if_complete(TOPOLOGIES.iter().all(is_wanted)));
    if args.shapes.is_empty() && is_wanted(&TOPOLOGIES[0]) {
        tables.push(memory::run(&programs, args)?);
    }
    Ok(tables)
}

impl Topology {
    fn round(self, programs: &Programs, sweep: &mut Sweep) -> Result<()> {
        let kontiki = programs.start(self.system)?;
        let (valkey, ports) = valkey_cluster::start_replicated(programs, 1, self.copies)?;
        let mut subjects = [
            Subject::new(kontiki.pids(), kontiki.resp_port.context("no RESP listener")?, FILL)?,
            Subject::new(valkey.iter().flat_map(Server::pids).collect(), ports[0], FILL)?,
        ];
        wait_until_idle(&subjects[0].pids);
        sweep.round(&mut subjects)?;
        valkey_cluster::check_replicas(&ports, self.copies)
    }

    /// Valkey does not store its users, so their cost is compared with itself.
    fn users(self, programs: &Programs) -> Result<Row> {
        let kontiki = programs.start(self.system)?;
        let port = kontiki.resp_port.context("no RESP listener")?;
        let mut subject = Subject::new(kontiki.pids(), port, &[])?;
        let [first, later] = USERS.map(|load| subject.measure(&load, Duration::ZERO, TAIL));
        let what = format!("{}: creating the 1,001st to 10,000th user", self.name);
        let row = Row::at_most(&what, (Some(later?), Some(first?)), "the first 1,000", "us");
        Ok(row.with_ratio_at_most(USERS_RATIO_MAX))
    }

    /// The geometric mean, and then every load from the worst to the best.
    fn rows(self, mut rows: Vec<(Load, Row)>) -> Vec<Row> {
        let ratio = |row: &Row| row.ratio.unwrap_or(f64::INFINITY);
        rows.sort_by(|(_, a), (_, b)| ratio(b).total_cmp(&ratio(a)));
        let what = format!("{}: geometric mean of {} loads", self.name, rows.len());
        let mean = mean(&what, &rows).with_ratio_at_most(self.aim);
        let rows = rows.into_iter().map(|(load, row)| {
            let row = Row { what: format!("{}: {}", self.name, load.name), ..row };
            match load.ratio_max.unwrap_or(LOAD_RATIO_MAX) {
                aim if self.copies == 1 && aim.is_finite() => row.with_ratio_at_most(aim),
                _ => row,
            }
        });
        [mean].into_iter().chain(rows).collect()
    }
}

fn method(duration: Duration) -> String {
    format!(
        "The figures are the CPU time of all server processes per operation. Kontiki has its default\n\
         settings, and {} syncs every write on every server. Three groups on three nodes stand beside\n\
         a primary with two replicas. The client knows nothing of groups, and sends everything to one node.\n\
         \n\
         There are 100,000 strings of {VALUE_BYTES} B, 1,000 large ones of {} KiB, and 50 bitmaps of 1 MB. Each type\n\
         has 10,000 small collections of up to 5 elements, and large ones of 100,000. A load runs for\n\
         {duration:?} on {CONNECTIONS} connections with pipelines of {PIPELINE}, unless its name says otherwise. Operations on\n\
         whole large collections are sent one at a time. A write that is paired with its inverse counts once.",
        System::Valkey.version(),
        LARGE_VALUE_BYTES >> 10,
    )
}
