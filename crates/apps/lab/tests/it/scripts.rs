//! Saved runs and exercises.

use lab::cli::Answer;
use stdx::Prng;

use crate::{assert_has, manual, run_sim, try_sim};

fn try_replay(script: impl AsRef<[u8]>) -> Result<(Answer, String), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, script).unwrap();
    try_sim(&["replay", file.path().to_str().unwrap()])
}

/// The narration of a run whose invariants hold.
#[track_caller]
fn replay(script: &str) -> String {
    let (answer, text) = try_replay(script).unwrap();
    assert_eq!(answer, Answer::Yes, "{script}\n{text}");
    text
}

#[test]
fn each_exercise_is_solved_by_its_solution_and_not_by_its_requests_alone() {
    let (_, list) = run_sim(&["exercise"]);
    let names: Vec<_> = list.lines().map_while(|it| it.split_whitespace().next()).collect();
    assert_eq!(names.len(), 5);
    for name in names {
        assert!(manual().contains(&format!("`{name}`")), "{name}");
        let (_, solution) = run_sim(&["exercise", name, "--solution"]);
        assert_has(&replay(&solution), &["Solved."]);
        let requests: Vec<_> = solution.lines().filter(|it| it.contains(" request ")).collect();
        let (answer, text) =
            try_replay(run_sim(&["exercise", name]).1 + &requests.join("\n")).unwrap();
        assert_eq!(answer, Answer::No, "{text}");
        assert_has(&text, &["OK:", "Not solved."]);
    }
}

#[test]
fn the_actions_that_cause_a_stale_read_cause_none_with_leases() {
    let (_, solution) = run_sim(&["exercise", "stale-read", "--solution"]);
    let text = replay(&solution.replace("exercise stale-read", "system raft"));
    assert_has(&text, &["\"new\"", "-> ok", "get k1", "is linearizable"]);
}

#[test]
fn each_control_has_its_effect() {
    let transfer = "request router transfer a b 5";
    for (script, expected) in [
        (
            "raft;nodes 1;3 request n1 put k1 a;4 restart n1;8 request n1 get k1",
            "ok;crashes;-> \"a\"",
        ),
        ("raft;0 crash n1;1 pause n1;2 request n1 get k1", "no effect;not sent: the node is down"),
        ("raft;0.1 clock n2 +5s", "0.100s n2 reaches its election timeout"),
        (
            "lsp;1.5 pause server;1.6 request client1 send 1;4 resume server",
            "retransmits;4.000s server delivers",
        ),
        (
            "lsp;1.5 request client1 send 4;1.5 drop client1 server 3",
            "Data (seq 103);delivers 2 messages",
        ),
        (
            "lsp;1 cut client1 server;9 heal client1 server;9 restart client1",
            "connection lost;is connected",
        ),
        (
            "geo;3 isolate region1;3 request region1 add n 2;4 request region2 count n;5 heal;12 request region2 count n",
            "-> 0;-> 2;have converged",
        ),
        (
            "mapreduce;1 crash worker1;1 restart coordinator1;50 request store status",
            "-> storage;has published",
        ),
        (
            &format!("shard;3 {transfer};4 request router move a shard1;6 request shard2 audit"),
            "-> ok;1 slots;[-5, 5, 0, 0, 0]",
        ),
        (&format!("shard;3 isolate router;3 {transfer};9 request shard2 audit"), "[0, 0, 0, 0, 0]"),
        (&format!("shard;3 drop router shard1;3 {transfer}"), "lost or delayed: Prepare"),
    ] {
        let text = replay(&format!("system {}", script.replace(';', "\n")));
        assert_has(&text, &Vec::from_iter(expected.split(';')));
    }
}

#[test]
fn the_page_of_a_run_has_its_stalled_window_and_does_not_replace_the_run() {
    let directory = tempfile::tempdir().unwrap();
    let [run, page] = ["run", "page"].map(|it| format!("{}/{it}", directory.path().display()));
    std::fs::write(&run, run_sim(&["exercise", "head-of-line", "--solution"]).1).unwrap();
    assert_has(&try_sim(&["replay", &run, "--html", &run]).unwrap_err(), &["--html"]);
    run_sim(&["replay", &run, "--html", &page]);
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("window from seq 101, 1 unacknowledged, 4 waiting, 1 resent"));
}

/// Random actions, at most 0.4 s apart.
fn draw_actions(prng: &mut Prng, nodes: &str, requests: &str) -> Vec<String> {
    let (nodes, requests) = (Vec::from_iter(nodes.split(' ')), Vec::from_iter(requests.split(';')));
    let mut at_ms = 1_500;
    let draw = |_| {
        let gap_max = *prng.choose(&[1, 20, 400, 400]).unwrap();
        at_ms += prng.below(gap_max);
        let first = prng.index(nodes.len());
        let (node, other) = (nodes[first], nodes[(first + 1) % nodes.len()]);
        let action = match prng.index(20) {
            kind @ 0..7 => {
                let verbs = ["crash", "restart", "restart", "pause", "resume", "resume", "isolate"];
                format!("{} {node}", verbs[kind])
            }
            7 => format!("cut {node} {other}"),
            8 | 9 => "heal".to_owned(),
            10 => format!("drop {node} {other} {}", prng.range(1..4)),
            11 => format!("clock {node} {}ms", prng.below(5_000)),
            _ => format!("request {node} {}", prng.choose(&requests).unwrap()),
        };
        format!("{at_ms}ms {action}\n")
    };
    (0..60).map(draw).collect()
}

#[test]
fn random_actions_violate_no_invariant_and_never_change_the_past() {
    let raft = ["raft", "kv", "leases", "zones", "quiesce"]
        .map(|name| (name, "n1 n2 n3", "put k1 a;append k1 b;get k1;get k1;delete k1;transfer n2"));
    let others = [
        ("shard", "controller shard1 shard2 shard3 router", "transfer a b 1;audit;move a shard1"),
        ("mapreduce", "coordinator1 coordinator2 worker1 worker2", "status"),
        ("geo", "region1 region2 region3", "put x 1;get x;delete x;deposit 3;spend 5"),
        ("lsp", "server client1 client2", "send 1;send 5;send 9;send 20;close"),
    ];
    for (system, nodes, requests) in raft.into_iter().chain(others) {
        for seed in 0..3 {
            let actions = draw_actions(&mut Prng::from_seed(seed), nodes, requests);
            let [whole, part] = [&actions[..], &actions[..40]]
                .map(|it| replay(&format!("system {system}\nseed {seed}\n{}", it.concat())));
            let time = |line: &str| stdx::duration::seconds(line.split_whitespace().next()?).ok();
            let end = time(&actions[40]).unwrap() - 0.002;
            let is_past = |line: &&str| time(line).is_none_or(|at| at < end);
            let is_event = |line: &&str| time(line).is_some();
            let [whole, part] = [&whole, &part]
                .map(|it| Vec::from_iter(it.lines().take_while(is_past).filter(is_event)));
            assert!(whole.len() > 10 && whole == part, "{system} {seed}: {whole:#?} {part:#?}");
        }
    }
}

#[test]
fn a_run_is_read_as_editors_save_it() {
    let expected = replay("system lsp\n1 crash server\n2 restart server\n");
    let text =
        "\u{feff}# Mine\r\nsystem lsp\r\n\r\n2s\trestart  server # back\r\n1000ms crash server";
    assert_eq!(replay(text), expected);
    let wide: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(try_replay(wide).unwrap().1, expected);
}

#[test]
fn a_wrong_run_is_refused_with_its_line_and_the_reason() {
    for (script, reason) in [
        ("", "line 1: a run starts with"),
        ("system paxos", "none of raft, kv"),
        ("system raft\nnodes 0", "line 2: raft has 1 to 9 voters"),
        ("system raft\n301 heal", "0 to 300 seconds"),
        (
            "system raft\n2 heal\n1 crash n4",
            "line 3: there is no node \"n4\": the nodes are n1, n2, n3",
        ),
        ("system raft\n1 explode n1", "not an action"),
        ("system raft\n1 request n1 get", "try put k1 a"),
        ("system raft\n1 cut n1 n1", "two different nodes"),
        ("system raft\n1 drop n1 n2 0", "count from 1"),
        ("system raft\n1 clock n1 -1s", "monotonic"),
        ("system geo\n1 clock region1 2h", "at most 1h"),
        ("system mapreduce\n1 crash store", "pause or isolate it"),
        (&format!("system raft{}", "\n1 heal".repeat(501)), "at most 500 actions"),
    ] {
        assert_has(&try_replay(script).unwrap_err(), &[reason]);
    }
}
