//! The gallery's bugs, planted in a user's own runs.

use lab::cli::Answer;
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
