//! `INFO`, as monitoring tools read it: every figure is accurate, and unknown ones are omitted.

use std::collections::BTreeMap;
use std::time::Instant;

use resp::Value;

use crate::frontends::{Client, Frontends};

fn info(client: &mut Client) -> BTreeMap<String, String> {
    let (Value::Verbatim { text, .. } | Value::Bulk(text)) = client.call(&["INFO", "ALL"]) else {
        panic!("INFO answers with text");
    };
    let text = String::from_utf8(text.to_vec()).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// `calls=1,usec=2,..` as numbers.
fn fields(line: &str) -> BTreeMap<&str, f64> {
    let fields = line.split(',').filter_map(|field| field.split_once('='));
    fields.map(|(name, value)| (name, value.parse().unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_expire_are_counted_before_and_after() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    for line in ["SET a 1", "SET b 2 EX 1000", "SET c 3 PX 300000"] {
        assert_eq!(client.line(line), "+OK");
    }
    let found = info(&mut client);
    assert_eq!(found["db0"], "keys=3,expires=2");
    assert_eq!(found["expired_keys"], "0");
    assert_eq!(client.line("PEXPIRE b 1"), ":1");
    testkit::eventually("b expires", || info(&mut client)["expired_keys"] == "1");
    assert_eq!(info(&mut client)["db0"], "keys=2,expires=1");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn time_is_told_for_each_command() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    let began = Instant::now();
    let lines = "SET a 1\r\nSET b 1\r\nGET a\r\nSTRLEN a\r\nGET a\r\nMULTI\r\nINCR a\r\nEXEC\r\n";
    client.send(lines.as_bytes());
    for _ in 0..8 {
        client.receive();
    }
    assert_eq!(client.line("DEBUG SLEEP 0"), "+OK");
    let passed = began.elapsed().as_micros() as f64;
    let found = info(&mut client);
    let mut all = 0.0;
    for (name, calls) in [("set", 2.0), ("get", 2.0), ("strlen", 1.0), ("exec", 1.0)] {
        let stats = fields(&found[&format!("cmdstat_{name}")]);
        let (usec, each) = (stats["usec"], stats["usec_per_call"]);
        assert_eq!(stats["calls"], calls, "{name}");
        assert!(each > 0.0 && (usec - each * calls).abs() <= 1.1, "{name}: {stats:?}");
        all += usec;
    }
    assert!(all <= passed, "{all} us of {passed} us");
    frontends.close().await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn memory_and_cpu_time_are_those_of_the_process() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    let found = info(&mut client);
    let number = |name: &str| found[name].parse::<f64>().unwrap();
    assert!(number("used_memory") > 1e6, "{found:?}");
    assert!(number("used_memory_peak") >= number("used_memory"), "{found:?}");
    assert!(number("used_cpu_user") + number("used_cpu_sys") >= 0.0);
    // These would be guesses or constants, not measurements.
    for name in ["mem_fragmentation_ratio", "hz", "rdb_last_save_time"] {
        assert!(!found.contains_key(name), "{name}");
    }
    frontends.close().await;
}
