//! Seeded runs of every system.

use lab::cli::Answer;
use lab::{SYSTEMS, System};
use sim::replay::Event;

use crate::{assert_has, run_sim, try_sim};

#[test]
fn every_system_records_nodes_messages_and_notes_in_time_order_and_repeats_itself() {
    for system in &SYSTEMS {
        let (name, run) = (system.name, system.scenario.record(2));
        assert!(run.verdict.is_ok(), "{name}: {:?}", run.verdict);
        let events = run.replay.events();
        assert!(events.is_sorted_by_key(|(at, _)| *at), "{name}");
        assert!(events.iter().all(|(at, _)| *at <= run.ended), "{name}");
        let has = |is_it: fn(&Event) -> bool| events.iter().any(|(_, event)| is_it(event));
        assert!(has(|it| matches!(it, Event::View(..))), "{name}");
        assert!(has(|it| matches!(it, Event::Note(..))), "{name}");
        assert!(has(|it| matches!(it, Event::Message(_))), "{name}");
        assert!(run == system.scenario.record(2), "{name} is not repeatable");
    }
}

/// A replay must show the run that a sweep checks, or a failing seed could not be watched.
#[test]
fn recording_does_not_change_a_run() {
    let record = |name| System::find(name).unwrap().scenario.record(2);
    let plain = raft_sim::run_seed(2, raft_sim::RunOptions::default()).unwrap();
    assert_eq!(record("raft").ended, plain.ended);

    let plain = shard_sim::run_bank(2, None).unwrap();
    let counts = [plain.writes, plain.handovers].map(|count| format!(" {count}"));
    assert_has(&record("shard").verdict.unwrap(), &[&counts[0], &counts[1]]);

    let (read, ..) = lsp_sim::Soak::new(2).run();
    assert_has(&record("lsp").verdict.unwrap(), &[&format!("All {read} ")]);

    let options = raft_sim::Options::draw(2);
    let hashes = [false, true].map(|is_recorded| {
        let mut cluster = raft_sim::Cluster::new(2, &options, sim::Recording::Off);
        if is_recorded {
            cluster.world.record();
        }
        cluster.clients.begin(&mut cluster.world);
        cluster.run_for(core::time::Duration::from_secs(3)).unwrap();
        cluster.world.trace().hash()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn verbosity_adds_operations_and_then_messages() {
    let (answer, brief) = run_sim(&["raft", "--seed", "0x2"]);
    assert_eq!(answer, Answer::Yes);
    let parts = ["seed 2", "becomes the leader of term", "Operations since", "OK:"];
    assert_has(&brief, &parts);
    assert!(!brief.contains(": get k"), "{brief}");
    let (_, operations) = run_sim(&["raft", "-v"]);
    assert!(operations.contains(": get k") && !operations.contains("RequestVote"));
    assert!(run_sim(&["raft", "-vv"]).1.contains("RequestVote (term 1"));
}

#[test]
fn a_sweep_prints_statistics_and_accepts_the_names_of_xtask() {
    for name in ["mapreduce", "lsp", "database"] {
        let (answer, text) = run_sim(&[name, "--seed", "3", "--seeds", "2"]);
        assert_eq!(answer, Answer::Yes);
        assert_has(&text, &["2 seeds pass"]);
    }
}

#[test]
fn wrong_arguments_are_explained() {
    let error = |words| try_sim(words).unwrap_err();
    assert_has(&error(&["paxos"]), &["paxos", "raft, kv, shard"]);
    assert_has(&error(&["raft", "--seed", "x"]), &["such as 7 or 0x5eed"]);
    assert_has(&error(&["raft", "--seeds", "2", "--html", "a"]), &["cannot be used with"]);
    assert_has(&error(&["gallery", "figure-9"]), &["figure-8"]);
}

#[test]
fn the_size_of_a_randomized_run_can_be_chosen() {
    for (name, size, setup) in [
        ("zones", "7", "Voters: 7."),
        ("shard", "2", "2 shards"),
        ("mapreduce", "6", "Workers: 6."),
        ("geo", "2", "Regions: 2."),
        ("lsp", "5", "Clients: 4."),
    ] {
        assert_has(&run_sim(&[name, "--nodes", size]).1, &[setup, "OK:"]);
    }
    assert_has(&try_sim(&["raft", "--nodes", "10"]).unwrap_err(), &["--nodes"]);
}

#[test]
fn the_transport_narrates_windows_losses_and_retransmissions() {
    let (_, text) = run_sim(&["lsp"]);
    for part in ["window from seq", "but it is ", "retransmits seq", " lost, "] {
        assert_has(&text, &[part]);
    }
}
