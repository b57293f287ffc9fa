//! Each exhibit shows its own failure, and only without its safeguard.

use lab::cli::Answer;
use lab::gallery::EXHIBITS;

use crate::{assert_has, manual, run_sim};

/// The name, the violation's text, and a part of the narration of the run with the safeguard.
const EXPECTED: [(&str, &str, &str); 15] = [
    (
        "figure-8",
        "at index 2, n1 applied x=1 (term 1) and n5 applies no-op (term 2)",
        "n3 truncates its log from index 2",
    ),
    (
        "membership",
        "at index 2, n2 applied no-op (term 2) and n1 applies voters 1,2,3,4,5 (term 1)",
        "n2 refuses the change",
    ),
    ("double-vote", "n1 and n3 both lead term 1", "n2 restarts"),
    ("outdated-leader", "n1 applied x=1 (term 1) and n3 applies no-op", "get x at n2 -> \"1\""),
    ("stale-read", "n1 returned \"1\" after \"2\" was acknowledged", "n1 acquires a lease"),
    ("lease-transfer", "n1 returned \"1\" after \"2\" was acknowledged", "n1 gives up its lease"),
    ("early-read", "n2 returned nil after \"1\" was acknowledged", "get x at n2 -> \"1\""),
    (
        "missing-fsync",
        "n1 applied x=1 (term 1) and n2 applies no-op",
        "put x \"1\" at n1 -> no reply",
    ),
    ("torn-write", "applied x=1234 (term 1) and n3 applies x=1200 (term 1)", "wrong checksum"),
    ("moving-slot", "must total 0", "takes over the slots"),
    ("unilateral-abort", "must total 0", "takes over the slots"),
    ("read-skew", "must total 0", "takes over the slots"),
    ("double-execution", "exactly-once execution: increment", "takes over the slots"),
    ("straggler", "did not finish within 12 s", "a speculative copy"),
    ("zombie-delete", "x was deleted, but region 1 returns it", "get x at region 2 -> nil"),
];

#[test]
fn each_invariant_is_violated_without_its_safeguard_and_holds_with_it() {
    for (exhibit, (name, violation, guarded)) in EXHIBITS.iter().zip(EXPECTED) {
        assert_eq!(exhibit.name, name);
        let (answer, text) = run_sim(&["gallery", name]);
        assert_eq!(answer, Answer::Yes, "{text}");
        let without = ["Without the safeguard", "VIOLATED", violation];
        assert_has(&text, &[without, ["With the safeguard", guarded, "OK:"]].concat());
    }
}

#[test]
fn the_summary_and_the_manual_list_every_exhibit() {
    let manual = &manual();
    let (answer, text) = run_sim(&["gallery"]);
    assert_eq!(answer, Answer::Yes);
    for (exhibit, row) in EXHIBITS.iter().zip(text.lines().skip(1)) {
        assert_has(row, &[exhibit.name, "violates: ", "holds"]);
        assert_has(manual, &[&format!("| `{}` |", exhibit.name)]);
    }
}
