//! Transactions take effect whole or not at all.

use crate::region::Region;

#[test]
fn a_transaction_runs_in_one_batch_however_many_its_commands_need() {
    let mut eu = Region::new(0);
    let members: Vec<String> = (0..100).map(|it| format!("{it:060000}")).collect();
    eu.run(0, &format!("SADD s {}; SET a 1", members.join(" ")));
    let replies = eu.run(0, "MULTI; DEL s; INCR a; SADD a x; PING; SET b 1; DBSIZE; EXEC");
    let (queued, results) = replies.split_once('[').unwrap();
    assert_eq!(queued, format!("OK; {}", "QUEUED; ".repeat(6)));
    assert!(results.starts_with("1 2 WRONGTYPE") && results.ends_with("PONG OK 2]"), "{results}");
}

#[test]
fn a_refused_command_discards_the_transaction() {
    let mut eu = Region::new(0);
    for refused in ["NOPE", "GET", "APPEND k v", "SET @k v", "WATCH k", "INFO"] {
        let replies = eu.run(0, &format!("MULTI; SET a 1; {refused}; SET b 1; EXEC; DBSIZE"));
        assert!(replies.contains("QUEUED; EXECABORT") && replies.ends_with("; 0"), "{replies}");
    }
    assert_eq!(
        eu.run(0, "MULTI; SET a 1; DISCARD; MULTI; EXEC; GET a"),
        "OK; QUEUED; OK; OK; []; nil"
    );
}

#[test]
fn a_transaction_that_writes_too_much_is_rolled_back() {
    let mut eu = Region::new(0);
    let members: Vec<String> = (0..1_200).map(|it| it.to_string()).collect();
    let huge = format!("SADD {} {}", "k".repeat(60_000), members.join(" "));
    let commands = format!("SET a 1; MULTI; SET a 2; INCR n; {huge}; EXEC; MGET a n; DBSIZE");
    let replies = eu.run(0, &commands);
    assert!(replies.ends_with("none of its writes was applied; [1 nil]; 1"), "{replies}");
    assert_eq!(eu.log.len(), 1);
}
