//! Saved runs and exercises.

use lab::cli::Answer;
use serde_json::Value;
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
    assert_eq!(names.len(), 6);
    for name in names {
        assert!(manual().contains(&format!("`{name}`")), "{name}");
        let (_, solution) = run_sim(&["exercise", name, "--solution"]);
        assert_has(&replay(&solution), &["Solved."]);
        let requests: Vec<_> = solution.lines().filter(|it| it.contains(" request ")).collect();
        let (answer, text) =
            try_replay(run_sim(&["exercise", name]).1 + &requests.join("\n")).unwrap();
        assert_eq!(answer, Answer::No, "{text}");
        assert_has(&text, &["OK:", "Not solved.", ". The task:"]);
    }
}

#[test]
fn an_unsolved_run_says_what_it_lacks() {
    for (script, expected) in [
        ("lost-entry;3 request n1 put k1 a", "No write was left uncommitted"),
        ("lost-entry;3 isolate n1;3.1 request n1 put k1 a", "No new leader has overwritten"),
        ("stale-read;3 request n1 get k1", "only one leader"),
        ("new-majority;3 crash n2;3 crash n3;3.1 request n1 put k1 a", "No membership change"),
        (
            "new-majority;3 request n1 add n4;4 crash n2;4 crash n3;4.1 request n1 put k1 a",
            "a majority of the current voters",
        ),
        ("in-doubt;3 request router transfer a b 5", "The client got its reply"),
        ("in-doubt;3 request shard1 transfer a b 5;3.1 crash router", "went to the wrong node"),
        (
            "lost-entry;3 request n1 put k1 a;3.045 crash n1;7 restart n1",
            "No write was left uncommitted",
        ),
        (
            "earlier-write-wins;3 request region1 put x 1;4 request region2 put x 2",
            "The value \"1\" was stamped 3000 ms. The value \"2\" was stamped 4000 ms.",
        ),
        (
            "earlier-write-wins;2 isolate region1;2 clock region2 -1m;3 request region1 put x 1;4 request region2 put x 2;5 heal",
            "Setting a clock back does not make its timestamps earlier. The value \"1\" was stamped 3000 ms. The value \"2\" was stamped 4000 ms.",
        ),
        (
            "earlier-write-wins;3 request region1 put x 1;4 request region2 put x 2;5 request region1 delete x",
            "A delete has won",
        ),
        (
            "earlier-write-wins;2 crash region3;3 request region1 put x 1;4 request region2 put x 2",
            "All of them must run",
        ),
        ("in-doubt;3 request router transfer a b 5;3.001 crash router", "the router must run"),
        ("head-of-line;2 request client1 send 8", "No receiver had to wait"),
    ] {
        let (answer, text) = try_replay(format!("exercise {}", script.replace(';', "\n"))).unwrap();
        assert_eq!(answer, Answer::No, "{text}");
        assert_has(&text, &["Not solved.", expected]);
    }
}

#[test]
fn a_shard_that_closes_its_own_record_is_not_said_to_abort() {
    let text = replay(&run_sim(&["exercise", "in-doubt", "--solution"]).1);
    assert_has(
        &text,
        &["one commit record decides", "shard 3 closes its own record", "shard 3 commits"],
    );
    assert!(!text.contains(": abort"), "{text}");
}

#[test]
fn the_page_shows_commands_and_election_timers_also_after_a_restart() {
    let page = page_of("system raft\nnodes 1\n3 request n1 put k1 apple\n4 restart n1");
    let run = &page["runs"][0];
    let view = run["events"].as_array().unwrap().iter().rfind(|it| it[0] == "v").unwrap();
    let at = |index: &Value| &run["table"][usize::try_from(index.as_u64().unwrap()).unwrap()];
    let cells = at(&view[4][2]).as_array().unwrap().iter().map(|it| at(it)[2].as_str().unwrap());
    assert_eq!(Vec::from_iter(cells), ["no-op", "put k1 apple", "no-op"]);

    // A follower's timer is reset by each heartbeat, and the leader has none.
    let timers = page_of("system raft")["runs"][0]["timers"].clone();
    let last = |node: usize| timers[node].as_array().unwrap().last().unwrap().clone();
    let (set, end) = (last(1)[0].as_u64().unwrap(), last(1)[1].as_u64().unwrap());
    assert!(set > 9_700_000 && (990_000..2_010_000).contains(&(end - set)), "{set} {end}");
    assert_eq!(last(0)[1], 0);
}

/// The data of a run's page.
fn page_of(script: &str) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let [run, page] = ["run", "page"].map(|it| format!("{}/{it}", directory.path().display()));
    std::fs::write(&run, script).unwrap();
    run_sim(&["replay", &run, "--html", &page]);
    let page = std::fs::read_to_string(page).unwrap();
    let (_, data) = page.split_once("id=\"data\"").unwrap();
    let data = data.split_once('>').unwrap().1.split_once("</script>").unwrap().0;
    serde_json::from_str::<Value>(data).unwrap()[0].take()
}

#[test]
fn no_system_raises_an_alarm_over_its_listed_requests_and_random_actions() {
    for system in &lab::SYSTEMS {
        let page = page_of(&format!("system {}", system.name));
        let words = |list: &Value| -> Vec<String> {
            list.as_array().unwrap().iter().map(|it| it.as_str().unwrap().to_owned()).collect()
        };
        let requests = words(&page["requests"]);
        let nodes = words(&page["runs"][0]["nodes"]).into_iter().map(|it| it.replace(' ', ""));
        // MapReduce's store cannot crash.
        let nodes = Vec::from_iter(nodes.filter(|it| it != "store"));
        for seed in 0..6 {
            let mut script = format!("system {}\nseed {seed}\n", system.name);
            // Every node gets every request, so that a leader gets them in their order.
            let each = requests.iter().flat_map(|it| nodes.iter().map(move |node| (node, it)));
            for (step, (node, request)) in each.enumerate() {
                script += &format!("{}ms request {node} {request}\n", 2_500 + 100 * step);
            }
            if seed > 0 {
                let mut prng = Prng::from_seed(seed);
                script += &draw_actions(&mut prng, &nodes.join(" "), &requests.join(";")).concat();
                let node = prng.choose(&nodes).unwrap();
                script += &format!("{}ms clock {node} +1h\n", prng.range(2_000..8_000));
            }
            replay(&script);
        }
    }
}

#[test]
fn the_runs_that_commit_76200ece_saved_have_their_outcomes() {
    let text = replay(include_str!("../released/run-raft.txt"));
    assert_has(
        &text,
        &["put k7", "-> ok", "lost", "no reply", "inkwell", "delete k8", "-> ok", "nil", "inkwell"],
    );
    assert_has(&replay(include_str!("../released/run-exercise.txt")), &["Solved."]);
}

#[test]
fn the_runs_that_commit_a777df59_saved_have_their_outcomes() {
    let expected: Value = include_str!("../released/a777df59/runs.expected.json").parse().unwrap();
    for (name, script, last) in [
        ("run-members.txt", include_str!("../released/a777df59/run-members.txt"), "OK:"),
        ("run-exercise.txt", include_str!("../released/a777df59/run-exercise.txt"), "Solved."),
    ] {
        let text = replay(script);
        let mut lines = text.lines();
        for reply in expected[name]["replies"].as_array().unwrap() {
            let [request, reply] = [0, 1].map(|at| reply[at].as_str().unwrap());
            let is_it =
                |line: &str| line.split_once(request).is_some_and(|it| it.1.contains(reply));
            assert!(lines.any(is_it), "{request}: {text}");
        }
        assert_has(&text, &[last]);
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
        (
            "raft;3 request n2 add n4;4 request n1 add n4;5 request n1 promote n4;6 request n1 remove n1;9 crash n4",
            "n2 refuses the membership change;learners {n4};voters {n1, n2, n3, n4};n1 steps down;n4 crashes",
        ),
        (
            "kv;3 request n1 put k1 a;4 request n1 delete k1;5 request n1 put k1 b",
            "delete k1 at n1 -> ok",
        ),
        ("mapreduce;2 pause coordinator1;2.5 clock coordinator2 +2s", "OK:"),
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
