//! `kontiki sim check`.

use std::fs;

use lab::cli::Answer;
use serde_json::json;
use stdx::Prng;

use crate::{assert_has, manual, try_sim};

pub(crate) const STALE: &str = r#"{"process":"a","op":"put","key":"x","value":"1","start_ns":0,"end_ns":10,"outcome":"ok"}
{"process":"b","op":"put","key":"x","value":"2","start_ns":20,"end_ns":50,"outcome":"ok"}
{"process":"a","op":"get","key":"x","value":"2","start_ns":25,"end_ns":30,"outcome":"ok"}
{"process":"c","op":"get","key":"x","value":"1","start_ns":40,"end_ns":60,"outcome":"ok"}
"#;

pub(crate) fn check_with(
    history: impl AsRef<[u8]>,
    flags: &[&str],
) -> Result<(Answer, String), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, history).unwrap();
    try_sim(&[&["check", file.path().to_str().unwrap()], flags].concat())
}

fn check(history: impl AsRef<[u8]>) -> (Answer, String) {
    check_with(history, &[]).unwrap()
}

fn line(
    key: &str,
    op: &str,
    value: Option<&str>,
    (start, end): (u64, u64),
    outcome: &str,
) -> String {
    let fields = json!({
        "process": "p", "op": op, "key": key, "value": value,
        "start_ns": start, "end_ns": end, "outcome": outcome,
    });
    format!("{fields}\n")
}

#[test]
fn a_stale_read_is_drawn_as_in_the_manual() {
    let (answer, text) = check(STALE);
    assert_eq!(answer, Answer::No);
    let manual = manual();
    assert!(manual.contains(STALE) && manual.contains(&text), "{text}");
}

#[test]
fn files_as_editors_save_them_give_the_same_result() {
    let utf16 = |unit: fn(u16) -> [u8; 2]| {
        let text = format!("\u{feff}{}", STALE.replace('\n', "\r\n"));
        text.encode_utf16().flat_map(unit).collect::<Vec<_>>()
    };
    let variants: [Vec<u8>; 8] = [
        format!("\u{feff}{STALE}").into(),
        STALE.replace('\n', "\r\n").into(),
        STALE.replace('\n', "\r").into(),
        format!("{STALE}\n  \n").into(),
        STALE.trim_end().into(),
        STALE.replace(":\"1\"", ":1.0").replace("\"key\"", "\"Key\"").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for variant in variants {
        assert_eq!(check(variant), check(STALE));
    }
    assert_has(&check(STALE.replace('\n', "\n\n")).1, &["explains line 7"]);
}

#[test]
fn a_malformed_line_is_named_with_its_reason() {
    let good = line("x", "put", Some("1"), (5, 9), "ok");
    let cases = [
        ("}\n", "\n", "incomplete"),
        ("\"op\":", "op:", "key must be a string at column"),
        ("\"put\"", "\"push\"", "unknown operation \"push\""),
        ("\"ok\"", "\"fine\"", "unknown outcome \"fine\""),
        ("\"key\"", "\"kee\"", "the field \"key\" is missing"),
        ("\"1\"", "null", "\"value\" must not be null"),
        ("\"1\"", "[1]", "\"value\" must be a string"),
        ("\"1\"", "123456789012345678901", "too large to be exact"),
        (":9", ":4", "\"end_ns\" is before \"start_ns\""),
        (":5", ":-5", "whole number of nanoseconds"),
        (":5", ":5.5", "whole number of nanoseconds"),
        ("{", "[{", "found an array"),
        ("{\"", "{:", "found EDN"),
    ];
    for (from, to, reason) in cases {
        let history = format!("{good}\n{}{good}", good.replace(from, to));
        assert_has(&check_with(history, &[]).unwrap_err(), &["line 3: ", reason]);
    }
    let error = |bytes: &[u8]| check_with(bytes, &[]).unwrap_err();
    assert_has(&error(b"\n\n"), &["no operations"]);
    assert_has(&error(b"\x1f\x8b\x08"), &["compressed"]);
    assert_has(&error(&[good.as_bytes(), b"\xe9"].concat()), &["line 2: invalid UTF-8"]);
}

#[test]
fn a_write_without_a_reply_may_take_effect_and_a_failed_one_may_not() {
    for (outcome, expected) in [("unknown", Answer::Yes), ("failed", Answer::No)] {
        let write = line("x", "put", Some("1"), (0, 1), outcome);
        let reads = [(None, 2), (Some("1"), 4)];
        let reads = reads.map(|(value, at)| line("x", "get", value, (at, at + 1), "ok"));
        assert_eq!(check(write + &reads.concat()).0, expected, "{outcome}");
    }
}

#[test]
fn jepsen_events_are_paired_by_process() {
    let history = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":"nemesis","type":"info","f":"start"}
{"process":0,"type":"ok","f":"write","value":1}
{"process":1,"type":"invoke","f":"cas","value":[1,2]}
{"process":1,"type":"info","f":"cas","value":[1,2]}
{"process":0,"type":"invoke","f":"read","value":null}
{"process":0,"type":"ok","f":"read","value":2}
{"process":2,"type":"invoke","f":"write","value":3}
"#;
    assert_has(&check(history).1, &["Linearizable", "Operations: 4. Keys: 1."]);
    let (answer, text) = check(history.replace(r#"1,"type":"info""#, r#"1,"type":"fail""#));
    assert_eq!(answer, Answer::No);
    assert_has(&text, &["explains line 6", "No operation that may have succeeded writes \"2\""]);
    let unpaired = check_with(history.replacen("\"ok\"", "\"invoke\"", 1), &[]);
    assert_has(&unpaired.unwrap_err(), &["line 3: process 0 has not completed", "line 1"]);
}

#[test]
fn a_hard_history_is_undecided_unless_another_key_is_violated() {
    let append = |n: u64| line("a", "append", Some(&n.to_string()), (0, 9), "ok");
    let hard = (0..30).map(append).collect::<String>() + &line("a", "get", None, (10, 11), "ok");
    let (answer, text) = check_with(&hard, &["--max-states", "1000"]).unwrap();
    assert_eq!(answer, Answer::Undecided);
    assert_has(&text, &["Undecided: key a", "--max-states"]);
    let both = check_with(hard + STALE, &["--max-states", "1000"]);
    assert_eq!(both.unwrap().0, Answer::No);
}

/// The call, the return, whether it writes, and the value.
type Small = (u64, u64, bool, u64);

/// Tries every order. Operations outside `required` may be left out.
fn has_order(rest: &[Small], value: u64, required: &dyn Fn(&Small) -> bool) -> bool {
    !rest.iter().any(required)
        || (0..rest.len()).any(|at| {
            let (called, _, writes, operand) = rest[at];
            let others = [&rest[..at], &rest[at + 1..]].concat();
            others.iter().all(|it| it.1 >= called)
                && (writes || operand == value)
                && has_order(&others, operand, required)
        })
}

#[test]
fn verdicts_and_culprits_match_an_exhaustive_search() {
    let mut violated = 0;
    for seed in 0..300 {
        let mut prng = Prng::from_seed(seed);
        let draw = |nth| {
            let (called, writes) = (prng.below(20) * 10, prng.chance(3, 5));
            let value = if writes { prng.range(1..3) } else { prng.below(3) };
            (called, called + prng.below(12) * 10 + nth, writes, value)
        };
        let calls: Vec<Small> = (0..7).map(draw).collect();
        let lines = calls.iter().map(|&(called, returned, writes, value)| {
            let (op, text) = (if writes { "put" } else { "get" }, value.to_string());
            line("x", op, (value > 0).then_some(&*text), (called, returned), "ok")
        });
        let (answer, text) = check(lines.collect::<String>());
        let unexplained = (1..).zip(&calls);
        let unexplained =
            unexplained.filter(|(_, last)| !has_order(&calls, 0, &|it| it.1 <= last.1));
        match unexplained.min_by_key(|(_, call)| call.1) {
            None => assert_eq!(answer, Answer::Yes, "seed {seed}: {text}"),
            Some((line, _)) => {
                assert_has(&text, &[&format!("explains line {line}:")]);
                violated += 1;
            }
        }
    }
    assert!((30..285).contains(&violated), "{violated}");
}

#[test]
fn a_failed_check_leaves_the_history_and_an_earlier_page_intact() {
    let directory = tempfile::tempdir().unwrap();
    let [history, page] = ["h.jsonl", "h.html"].map(|name| directory.path().join(name));
    let [history, page] = [&history, &page].map(|path| path.to_str().unwrap());
    fs::write(history, STALE.replace("\"c\"", "\"<b>\\u001b\"")).unwrap();
    let error = try_sim(&["check", history, "--html", history]).unwrap_err();
    assert_has(&error, &["would overwrite the history"]);

    let (_, text) = try_sim(&["check", history, "--html", page]).unwrap();
    let drawn = fs::read_to_string(page).unwrap();
    assert!(!text.contains('\x1b') && !drawn.contains("<b>"));
    assert_has(&drawn, &["Not linearizable", "&lt;b&gt;", "bar culprit"]);

    fs::write(history, "{").unwrap();
    assert!(try_sim(&["check", history, "--html", page]).is_err());
    assert_eq!(fs::read_to_string(page).unwrap(), drawn);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
}

#[test]
fn an_oversized_file_is_refused_unread() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len((256 << 20) + 1).unwrap();
    let error = try_sim(&["check", file.path().to_str().unwrap()]).unwrap_err();
    assert_has(&error, &["cannot read"]);
}

#[test]
fn long_values_that_differ_in_the_middle_are_told_apart() {
    let [written, read] = ["1", "2"].map(|it| format!("{0}{it}{0}", "x".repeat(40)));
    let put = line("k", "put", Some(&written), (0, 1), "ok");
    let (answer, text) = check(put + &line("k", "get", Some(&read), (2, 3), "ok"));
    assert_eq!(answer, Answer::No);
    let words: Vec<&str> = text.split_whitespace().collect();
    assert!(words.join(" ").contains("From byte 40, it saw \"2x"), "{text}");
}

#[test]
fn unanswered_appends_that_nobody_read_do_not_make_a_long_history_hard() {
    let (mut history, mut value) = (String::new(), String::new());
    for nth in 0..30 {
        history += &line("k", "append", Some(&format!("lost {nth};")), (0, 1), "unknown");
    }
    for nth in 1..=1_000 {
        let (part, at) = (format!("{nth:032}"), 4 * nth);
        value += &part;
        history += &line("k", "append", Some(&part), (at, at + 1), "ok");
        if nth % 2 == 0 {
            history += &line("k", "get", Some(&value), (at + 2, at + 3), "ok");
        }
    }
    let checked = check_with(history, &["--max-states", "200000"]);
    assert_eq!(checked.unwrap().0, Answer::Yes);
}
