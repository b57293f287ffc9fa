//! Decides how each test runs: in which phase, on which file system, and whether CI may retry it.

use crate::runner::discover::Test;
use crate::tidy::CORES;

/// Crates whose integration tests run servers in real time, those with the longest tests first.
const SERVERS: &[&str] =
    &["cli", "kontiki-db", "kv", "mapreduce", "geo", "xtask", "miner", "market", "mud", "lsp"];

/// Crates whose tests need a real disk. All others keep their temporary files in memory.
const STORAGE: &[&str] = &["backup", "engine", "files", "wal"];

/// The only modules whose tests CI may retry, by crate. They test interfaces, not guarantees.
const RETRIED: &[(&str, &str)] = &[
    ("cli", "bad_input commands console console_services line lsp"),
    ("cli", "monitoring python schedulers services surroundings top up"),
    ("kv", "gathering http info shard_progress"),
    ("mapreduce", "errors stopping"),
    ("market", "pages pictures"),
    ("miner", "early_worker"),
    ("mud", "protocols"),
];

/// A test checks a safety property if a word of its name or of its modules starts with one of
/// these. Such a test may fail once in a thousand runs because it has found a real bug.
const SAFETY: &[&str] = &[
    // Linearizability, isolation and mutual exclusion.
    "atomic",
    "bank",
    "chaos",
    "clerks",
    "fenc",
    "frozen",
    "lease",
    "lineariz",
    "lock",
    "never",
    "one_cluster",
    "reliable",
    "stale",
    "transaction",
    "unreliable",
    "winner",
    "zombie",
    // Durability.
    "acknowledged",
    "backup",
    "crash",
    "damage",
    "durab",
    "faults",
    "keeps_everything",
    "keeps_its_data",
    "kill",
    "lose",
    "losing",
    "loss",
    "lost",
    "migrat",
    "outlive",
    "released",
    "repair",
    "restart",
    "restor",
    "surviv",
    "upgrade",
    "whole",
    "worst_day",
    // Conservation, exactly-once execution and agreement with a reference.
    "conserv",
    "count_right",
    "differential",
    "exactly",
    "half",
    "model",
    "money",
    "once",
    "oversell",
    "topology",
    "twice",
    // Access control.
    "pki",
    "security",
];

/// Returns true for the tests whose outcome an overloaded machine could change.
pub(super) fn uses_real_time(test: &Test) -> bool {
    let package = test.package.as_str();
    test.is_integration && !CORES.contains(&package) && !package.ends_with("-kernels")
}

pub(super) fn needs_disk(test: &Test) -> bool {
    STORAGE.contains(&test.package.as_str())
}

/// Returns true if CI may run a failed test once more. Unit tests, simulations and safety checks
/// are never retried.
pub(super) fn may_retry(test: &Test) -> bool {
    // "At once" means immediately, not exactly once.
    let words = format!("_{}", test.name.replace("::", "_")).replace("_at_once", "");
    let is_safety = SAFETY.iter().any(|it| words.contains(&format!("_{it}")));
    let module = test.name.split("::").next();
    let is_listed = RETRIED.iter().any(|(package, modules)| {
        *package == test.package && modules.split(' ').any(|it| Some(it) == module)
    });
    test.is_integration && is_listed && !is_safety
}

/// A sort key that starts long tests early.
pub(super) fn order(test: &Test) -> (usize, bool) {
    let rank = SERVERS.iter().position(|name| *name == test.package);
    let is_simulation = test.package.ends_with("sim");
    (rank.unwrap_or(SERVERS.len()), !is_simulation)
}

pub(super) fn describe(test: &Test) -> &'static str {
    match (uses_real_time(test), may_retry(test)) {
        (false, _) => "deterministic",
        (true, false) => "real time, never retried",
        (true, true) => "real time, retried once in CI",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_real_process_tests_that_check_no_safety_property_are_retried() {
        for (package, name, is_integration, expected) in [
            ("cli", "up::a_port_in_use_is_named", true, true),
            ("cli", "up::it_closes_and_says_so_at_once", true, true),
            ("cli", "up::tests::flags_are_parsed", false, false),
            ("cli", "chaos::every_answer_can_be_explained", true, false),
            ("cli", "shop::every_unit_is_sold_once", true, false),
            ("kv", "three::no_acknowledged_write_is_lost", true, false),
            ("cli", "up::data_is_there_after_a_restart", true, false),
            ("geo", "accounts::balances_add_up", true, false),
            ("raft-sim", "swarm::seeds_pass", true, false),
            ("wal", "files::segments_rotate", true, false),
        ] {
            let test = Test {
                package: package.to_owned(),
                name: name.to_owned(),
                is_integration,
                ..Test::default()
            };
            assert_eq!(may_retry(&test), expected, "{test}");
        }
    }
}
