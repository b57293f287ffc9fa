//! The table of slot migration.

use super::{KEY_BYTES, LONG_BYTES, RATES, Round, SECONDS, Seen, VALUE_BYTES};
use crate::BenchArgs;
use crate::report::{Row, Table, median, number};
use crate::rows::Rows;
use crate::systems::System;

fn row(what: &str, kontiki: Option<f64>, unit: &str) -> Row {
    Row { what: what.to_owned(), kontiki, unit: unit.to_owned(), ..Row::default() }
}

/// What clients notice.
fn clients(rounds: &[Round]) -> Vec<Row> {
    let ms = |when: fn(&Round) -> &Seen, writer: usize, key: &str| {
        let values = rounds.iter().filter_map(|it| when(it).writers[writer][key].as_f64());
        median(values.map(|us| us / 1_000.0).collect())
    };
    let p99 = |what, writer, peer, when| {
        let both = (ms(|it| &it.loaded.seen, writer, "p99_us"), ms(when, writer, "p99_us"));
        Row::at_most(what, both, peer, "ms").reported()
    };
    let failed = rounds
        .iter()
        .flat_map(|it| it.loaded.seen.writers.iter().chain(&it.light.seen.writers))
        .map(|it| it["errors"].as_f64());
    let others = p99("p99 of writes to other slots", 1, "no migration", |it| &it.quiet);
    let beside = |what, both, unit| Row::at_most(what, both, "no migration", unit).reported();
    let longest = (ms(|it| &it.loaded.seen, 0, "longest_us"), ms(|it| &it.quiet, 0, "longest_us"));
    let stolen = |nth: usize| median(rounds.iter().map(|it| it.stolen[nth]).collect());
    let stolen = (stolen(1), stolen(0));
    let cores = |of: fn(&Round) -> &Seen| median(rounds.iter().map(|it| of(it).cores).collect());
    let cores = (cores(|it| &it.loaded.seen), cores(|it| &it.quiet));
    let frozen = median(rounds.iter().map(|it| it.loaded.frozen).collect());
    let failed = row("failed writes during migration, in all rounds", failed.sum(), "");
    vec![
        failed.with_at_most(0.0),
        others.with_ratio_at_most(2.0),
        p99("the same", 1, "one group", |it| &it.single),
        p99("p99 of writes to the migrating slots", 0, "no migration", |it| &it.quiet),
        beside("max latency of those writes", longest, "ms").with_at_most(50.0),
        row("longest slot unavailability, as reported by the nodes", frozen, "ms")
            .with_at_most(50.0),
        beside("CPU use of the nodes", cores, "cores"),
        beside("CPU steal time (withheld by the machine's host)", stolen, "%"),
    ]
}

fn speeds(rounds: &[Round]) -> Vec<Row> {
    let middle = |of: fn(&Round) -> f64| median(rounds.iter().map(of).collect());
    let long = middle(|it| it.long);
    let loaded = median(rounds.iter().filter_map(|it| it.loaded.rate).collect());
    let light = median(rounds.iter().filter_map(|it| it.light.rate).collect());
    let light_p99 = rounds.iter().map(|it| it.light.seen.writers[1]["p99_us"].as_f64());
    let light_p99 = median(light_p99.flatten().map(|us| us / 1_000.0).collect());
    let valkey = median(rounds.iter().filter_map(|it| it.valkey_cluster).collect());
    let what = format!("the same with values of {LONG_BYTES} B");
    vec![
        row("migration under load", loaded, "MB/s").with_at_least(25.0),
        row("migration under a tenth of the load", light, "MB/s"),
        row("p99 of writes to other slots under that load", light_p99, "ms"),
        row("migration on an otherwise idle cluster", middle(|it| it.short), "MB/s"),
        Row::at_most(&what, (long, valkey), "Valkey Cluster", "MB/s").with_at_least(100.0),
        row(
            "CPU time per 100 MB of short records, with checkpoints and compaction",
            middle(|it| it.cpu_seconds),
            "s",
        ),
    ]
}

pub(super) fn table(args: &BenchArgs, rounds: &[Round]) -> Table {
    let [moving, others] = RATES.map(|(_, rate)| number(Some(rate as f64)));
    let method = format!(
        "Three nodes. For {seconds} s, slots holding 100 MB of {bytes}-byte records migrate to\n\
         another group and back, under {moving} writes per second to these slots and\n\
         {others} to the others. Each load comes from 50 connections to one node, 16\n\
         writes at a time, in an open loop, so latency counts from the scheduled send\n\
         time. *No migration* is the same load for the same duration, with these slots\n\
         split evenly between the two groups. With long values, the slots migrate there\n\
         and back three times.\n\
         \n\
         A cluster of {valkey} migrates the same slots once to an empty node, with `CLUSTER\n\
         MIGRATESLOTS`. It runs with `--appendfsync always`, but stores one copy of each key\n\
         where Kontiki stores three. [The database](database.md#the-database) has the throughput of three groups.",
        seconds = args.seconds_or(SECONDS),
        bytes = KEY_BYTES + VALUE_BYTES,
        valkey = System::Valkey.version(),
    );
    Table {
        name: "shard",
        title: "Slot migration",
        method,
        rows: [clients(rounds), speeds(rounds)].concat(),
        command: args.command(&[Rows::Migration]),
    }
}
