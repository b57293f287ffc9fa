//! `kontiki sim check` on the files of Jepsen and Porcupine.

use lab::cli::Answer;

use crate::assert_has;
use crate::histories::check_with;

/// Two writes and a cas that timed out, then a read of `seen`.
fn events(seen: &str) -> [[&str; 4]; 8] {
    [
        ["0", "invoke", "write", "1"],
        ["0", "ok", "write", "1"],
        ["0", "invoke", "write", "2"],
        ["0", "ok", "write", "2"],
        ["1", "invoke", "cas", "[2 3]"],
        ["1", "info", "cas", ":timed-out"],
        ["2", "invoke", "read", "nil"],
        ["2", "ok", "read", seen],
    ]
}

fn formats(seen: &str) -> Vec<String> {
    let render = |line: &dyn Fn([&str; 4]) -> String| events(seen).map(line).concat();
    let map =
        |[p, t, f, v]: [&str; 4]| format!("{{:process {p}, :type :{t}, :f :{f}, :value {v}}}");
    let tuple = |[p, t, f, v]: [&str; 4]| match t {
        "info" => map([p, t, f, v]),
        _ => map([p, t, f, &format!("[7 {v}]")]),
    };
    let nemesis = r#"{:process :nemesis, :type :info, :f :start, :value [:cut {"n1" #{"n2"}}],
        :error #error{:via (a.B$c \] ##NaN 1/2), [1 2] #"\d;"}} #_ {:process 9}"#;
    vec![
        render(&|it| map(it) + "\n"),
        format!("\u{feff}; A comment\r\n({})", render(&|it| map(it) + " ; done\r\n")),
        format!("[{nemesis}{}]", render(&|it| format!("#jepsen.history.Op{}", map(it)))),
        render(&|it| tuple(it).replace(", ", ",\n ")),
        render(&|[p, t, f, v]| format!("{p}\t:{t}\t:{f}\t{v}\n:nemesis\t:info\t:stop\tnil\n")),
        render(&|[p, t, f, v]| {
            format!("[1] INFO core - :ok\nINFO  util - {p}  :{t} :{f}  {v} x\n")
        }),
    ]
}

#[test]
fn every_format_gives_the_same_verdict() {
    for (seen, expected) in [("1", Answer::No), ("2", Answer::Yes), ("3N", Answer::Yes)] {
        for text in formats(seen) {
            let (answer, report) = check_with(&text, &[]).unwrap();
            assert_eq!(answer, expected, "{text}\n{report}");
        }
    }
    assert_has(&check_with(&formats("1")[1], &[]).unwrap().1, &["explains line 8"]);
    assert_has(&check_with(&formats("1")[3], &[]).unwrap().1, &["key 7", "explains line 19"]);
}

#[test]
fn damaged_edn_is_refused_with_its_line() {
    let first = "{:process 0, :type :invoke, :f :read, :value nil}\n";
    for (text, reason) in [
        (format!("[{first}"), "ends inside a value"),
        (format!("{first}{{:process \"0"), "ends inside a value"),
        (format!("{first}{{:process}}"), "a key without a value"),
        (format!("{first}{{:process 0]"), "unexpected ]"),
        (format!("{first}7"), "expected an event"),
        (format!("{first}{{:a {}", "[#_".repeat(10_000)), "nested"),
        (format!("{first}{{:a [{}]}}", "0 ".repeat(600_000)), "exceeds"),
        (format!("{first}{{:process 1, :type :invoke, :f :acquire}}"), "unknown operation"),
    ] {
        assert_has(&check_with(text, &[]).unwrap_err(), &["line 2", reason]);
    }
}

#[test]
fn a_missing_key_can_have_an_initial_value() {
    let history = |steps: &[(&str, &str)]| {
        let events = steps.iter().flat_map(|step| ["invoke", "ok"].map(|kind| (kind, step)));
        let event = |(kind, (f, value)): (&str, &(&str, &str))| {
            format!("{{:process 0, :type :{kind}, :f :{f}, :key \"k\", :value \"{value}\"}}\n")
        };
        events.map(event).collect::<String>()
    };
    let right = history(&[("get", ""), ("append", "a"), ("get", "a"), ("delete", ""), ("get", "")]);
    assert_eq!(check_with(&right, &["--initial", ""]).unwrap().0, Answer::Yes);
    assert_has(&check_with(&right, &[]).unwrap().1, &["Not linearizable", "use --initial \"\""]);

    let stale = check_with(history(&[("put", "1"), ("get", "0")]), &["--initial", "0"]).unwrap();
    assert_has(&stale.1, &["Not linearizable", "The initial value is \"0\""]);
}
