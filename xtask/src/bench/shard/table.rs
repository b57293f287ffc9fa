//! What was found about groups of slots, as a table.

use super::growth::Growth;
use super::{KEY_BYTES, LONG_BYTES, RATES, Round, Seen, VALUE_BYTES};
use crate::bench::BenchArgs;
use crate::bench::report::{Row, Table, median, number};

fn row(what: &str, kontiki: Option<f64>, unit: &str) -> Row {
    Row {
        what: what.to_owned(),
        kontiki,
        unit: unit.to_owned(),
        ..Row::default()
    }
}

fn at_most(most: f64, row: Row) -> Row {
    Row {
        aim: format!("<= {most}"),
        met: row.kontiki.map(|value| value <= most),
        ..row
    }
}

/// What clients notice.
fn clients(rounds: &[Round]) -> Vec<Row> {
    let ms = |when: fn(&Round) -> &Seen, writer: usize, key: &str| {
        let values = rounds
            .iter()
            .filter_map(|it| when(it)[writer][key].as_f64());
        median(values.map(|us| us / 1_000.0).collect())
    };
    let p99 = |what, writer, peer, when| {
        let both = (
            ms(|it| &it.moving, writer, "p99_us"),
            ms(when, writer, "p99_us"),
        );
        Row::at_most(what, both, peer, "ms").reported()
    };
    let failed = rounds
        .iter()
        .flat_map(|it| &it.moving)
        .map(|it| it["errors"].as_f64());
    let others = p99("p99 of writes to other slots", 1, "no migration", |it| {
        &it.quiet
    });
    let beside = |what, both, unit| Row::at_most(what, both, "no migration", unit).reported();
    let longest = (
        ms(|it| &it.moving, 0, "longest_us"),
        ms(|it| &it.quiet, 0, "longest_us"),
    );
    let stolen = |nth: usize| median(rounds.iter().map(|it| it.stolen[nth]).collect());
    let stolen = (stolen(1), stolen(0));
    vec![
        at_most(
            0.0,
            row(
                "failed writes during migration, in all rounds",
                failed.sum(),
                "",
            ),
        ),
        Row {
            aim: "<= 2.0 x".to_owned(),
            met: others.ratio.map(|ratio| ratio <= 2.0),
            ..others
        },
        p99("the same", 1, "one group", |it| &it.single),
        p99(
            "p99 of writes to the migrating slots",
            0,
            "no migration",
            |it| &it.quiet,
        ),
        at_most(50.0, beside("max latency of those writes", longest, "ms")),
        at_most(
            50.0,
            row(
                "longest slot unavailability, as reported by the nodes",
                median(rounds.iter().map(|it| it.frozen).collect()),
                "ms",
            ),
        ),
        beside(
            "CPU steal time (withheld by the machine's host)",
            stolen,
            "%",
        ),
    ]
}

fn speeds(rounds: &[Round]) -> Vec<Row> {
    let middle = |of: fn(&Round) -> f64| median(rounds.iter().map(of).collect());
    let long = middle(|it| it.long);
    let redis = median(rounds.iter().filter_map(|it| it.redis_cluster).collect());
    let what = format!("the same with values of {LONG_BYTES} B");
    let sets = (middle(|it| it.speeds[1]), middle(|it| it.speeds[0]));
    vec![
        row("migration under load", middle(|it| it.loaded), "MB/s"),
        row(
            "migration on an otherwise idle cluster",
            middle(|it| it.short),
            "MB/s",
        ),
        Row {
            unit: "MB/s".to_owned(),
            aim: ">= 100".to_owned(),
            met: long.map(|speed| speed >= 100.0),
            ..Row::at_least(&what, (long, redis), "Redis Cluster", 1.0)
        },
        Row::at_least("SET, pipeline 16, 3 groups", sets, "1 group", 1.0).reported(),
    ]
}

fn sizes(growth: &Growth) -> Vec<Row> {
    let ([one, .., many], [small, .., large]) = (&growth.idle[..], &growth.simulated[..]) else {
        return Vec::new();
    };
    let beside = |what: &str, [ours, theirs]: [f64; 2], peer, unit| {
        Row::at_most(what, (Some(ours), Some(theirs)), peer, unit).reported()
    };
    let idle = format!("3 nodes idle, {} groups", number(Some(many.groups)));
    let simulated = |what, both, unit| {
        beside(
            &format!("{} simulated nodes: {what}", large.nodes),
            both,
            "3 nodes",
            unit,
        )
    };
    vec![
        at_most(
            5.0,
            beside(&idle, [many.percent, one.percent], "1 group", "% of a core"),
        ),
        beside(
            "their memory",
            [many.megabytes, one.megabytes],
            "1 group",
            "MB",
        ),
        simulated("writes", [large.writes, small.writes], "1/s"),
        simulated(
            "transactions on two keys",
            [large.transfers, small.transfers],
            "1/s",
        ),
        simulated(
            "rebalancing after adding a group",
            [large.rebalance, small.rebalance],
            "s",
        ),
    ]
}

pub(super) fn table(args: &BenchArgs, rounds: &[Round], growth: &Growth) -> Table {
    let [moving, others] = RATES.map(|(_, rate)| number(Some(rate as f64)));
    let method = format!(
        "Three nodes. Slots holding 100 MB of {}-byte records migrate repeatedly to\n\
         another group and back, under {moving} writes per second to these slots and\n\
         {others} to the others. Each load comes from 50 connections to one node, 16\n\
         writes at a time, in an open loop, so latency counts from the scheduled send\n\
         time. *No migration* is the same load for the same duration, with these slots\n\
         split evenly between the two groups. With long values, the slots migrate there\n\
         and back three times.\n\
         \n\
         Redis Cluster migrates slots to an empty node with `redis-cli --cluster\n\
         reshard`. It also syncs every write, but stores one copy of each key where\n\
         Kontiki stores three.\n\
         \n\
         Simulated nodes run the real migration and transaction code. Each group has\n\
         three nodes of its own, 200 keys and eight clients, and serves 250 requests\n\
         per second. This shows how the protocol scales, not hardware performance. A\n\
         real cluster has at most 32 nodes.\n\
         \n\
         ![CPU time by groups; throughput and rebalancing time by nodes](images/groups.svg)",
        KEY_BYTES + VALUE_BYTES,
    );
    Table {
        name: "shard",
        title: "Groups of slots",
        method,
        rows: [clients(rounds), speeds(rounds), sizes(growth)]
            .into_iter()
            .flatten()
            .collect(),
        command: format!("cargo xtask bench shard --rounds {}", args.rounds),
    }
}
