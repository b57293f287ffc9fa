//! The gallery's bugs, planted in a user's own runs.

use lab::cli::Answer;
use lab::gallery::EXHIBITS;
use serde_json::Value;
use stdx::Prng;

use crate::{assert_has, manual, try_sim};

/// Returns the answer, the narration, and the page's runs: without the safeguard, then with it.
fn replay(script: &str) -> (Answer, String, Vec<Value>) {
    let dir = tempfile::tempdir().unwrap();
    let [file, page] = ["run.txt", "run.html"].map(|it| dir.path().join(it).display().to_string());
    std::fs::write(&file, script.replace(';', "\n")).unwrap();
    let (answer, text) = try_sim(&["replay", &file, "--html", &page]).unwrap();
    let page = std::fs::read_to_string(page).unwrap();
    let data = page.split_once("id=\"data\">").unwrap().1.split_once("</script>").unwrap().0;
    let runs = data.parse::<Value>().unwrap()[0]["runs"].as_array().unwrap().clone();
    (answer, text, runs)
}

#[test]
fn a_users_actions_break_a_group_with_a_bug_and_not_one_with_its_safeguard() {
    assert!(manual().contains("bug outdated-leader"));
    for (bug, actions, property) in [
        (
            "outdated-leader",
            "1 isolate n3;1.1 request n1 put 1;2 crash n1;2 heal;2.5 request n3 campaign",
            "state machine safety",
        ),
        (
            "stale-read",
            "1 request n1 put 1;1.2 isolate n1;1.6 request n2 campaign;2.4 request n2 put 2;2.6 request n1 get",
            "linearizability",
        ),
        (
            "missing-fsync",
            "1 isolate n3;1 request n2 stall 900;1.1 request n1 put 1;1.3 crash n1;1.3 restart n2;1.4 heal;2 request n2 campaign",
            "state machine safety",
        ),
        ("torn-write", "1 request n1 put 1234;1.025 request n3 tear", "state machine safety"),
    ] {
        let (answer, text, runs) = replay(&format!("bug {bug};0 request n1 campaign;{actions}"));
        assert_eq!(answer, Answer::No, "{bug}: {text}");
        assert_has(&text, &["VIOLATED", property]);
        assert_eq!(
            (&runs[0]["violation"][0], &runs[1]["violation"]),
            (&property.into(), &Value::Null)
        );
    }
}

#[test]
fn no_random_actions_break_a_group_with_its_safeguard() {
    let bugs = "figure-8 membership double-vote outdated-leader stale-read lease-transfer early-read missing-fsync torn-write";
    let actions = "request N campaign,request N campaign,request N put V,request N put V,request N get,request N get,\
                   request N transfer n2,request N voters n1 n2,request N voters n1 n2 n3,request N stall 300,\
                   request N delay n1 200,request N tear,restart N,crash N,pause N,resume N,isolate N,heal,heal";
    let actions = Vec::from_iter(actions.split(','));
    for (seed, bug) in (0..45).zip(bugs.split(' ').cycle()) {
        let (mut prng, mut script, mut millis) =
            (Prng::from_seed(seed), format!("bug {bug};0 request n1 campaign"), 500);
        for value in 0..60 {
            millis += [1, 25, 100, 400][prng.index(4)];
            let action = actions[prng.index(actions.len())];
            let action = action.replace('N', &format!("n{}", prng.range(1..4)));
            script += &format!(";{millis}ms {}", action.replace('V', &format!("v{value}")));
        }
        let runs = replay(&script).2;
        assert_eq!((runs.len(), &runs[1]["violation"]), (2, &Value::Null), "{script}");
    }
}

#[test]
fn every_exhibit_can_be_planted() {
    for exhibit in &EXHIBITS {
        let runs = replay(&format!("bug {};until 0", exhibit.name)).2;
        assert_eq!((runs.len(), &runs[1]["violation"]), (2, &Value::Null), "{}", exhibit.name);
        // Only a straggler does harm before the user acts.
        assert_eq!(runs[0]["violation"].is_null(), exhibit.name != "straggler", "{}", exhibit.name);
    }
}

#[test]
fn a_users_actions_break_shards_and_regions_with_a_bug_and_not_with_its_safeguard() {
    let back_and_forth = "0.1 request router join shard2;0.4 request router leave shard2;\
                          0.7 request router join shard2;1 request router leave shard2;\
                          1.3 request router join shard2;1.6 request router leave shard2";
    let deleted = "3 request region2 put x 1;4 cut region1 region2;4.1 request region1 delete x;\
                   5 request region1 compact;6 heal";
    for (bug, actions, property) in [
        ("moving-slot", back_and_forth, "atomicity"),
        ("unilateral-abort", "0.1 request router join shard2", "atomicity"),
        ("read-skew", "0.1 request router join shard2", "snapshot reads"),
        ("double-execution", back_and_forth, "exactly-once execution"),
        ("zombie-delete", deleted, "deleted keys stay deleted"),
    ] {
        let (answer, text, runs) = replay(&format!("bug {bug};{actions}"));
        assert_eq!(answer, Answer::No, "{bug}: {text}");
        let violations = (&runs[0]["violation"][0], &runs[1]["violation"]);
        assert_eq!(violations, (&property.into(), &Value::Null), "{bug}");
    }
    let acknowledged = deleted.replace("4 cut region1 region2;", "");
    assert_eq!(replay(&format!("bug zombie-delete;{acknowledged}")).0, Answer::Yes);
}

#[test]
fn faults_act_on_a_job_and_on_shards_with_a_bug() {
    // Failure detection reassigns the task of a worker that has crashed.
    let (answer, text, _) =
        replay("bug straggler;0 crash worker3;1 pause worker1;2 resume worker1");
    assert_eq!(answer, Answer::Yes, "{text}");
    assert_has(&text, &["worker 3 crashes", "The job finished"]);

    let actions = "0.1 request router join shard2;0.5 crash shard2;0.6 crash shard2;\
                   0.9 restart shard2;1 pause controller;1.1 request shard1 leave shard2;\
                   1.5 resume controller";
    let runs = replay(&format!("bug read-skew;{actions}")).2;
    assert_eq!(runs[1]["violation"], Value::Null);
    assert_has(
        &runs[1]["table"].to_string(),
        &["shard 2 joins", "replica 3 crashes", "has no effect", "replica 3 restarts", "leaves"],
    );
}
