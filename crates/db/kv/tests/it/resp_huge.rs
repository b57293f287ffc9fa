//! Short requests whose replies or patterns would take a node's memory or time.

use std::fs;

use resp::Value;

use crate::frontends::{Frontends, show};

/// The peak memory of this process, which runs no other test.
fn peak_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_that_is_too_large_is_refused_before_it_is_built() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    assert_eq!(client.line("SETRANGE k 1048575 x"), ":1048576");
    let before = peak_mib();
    let script = "local keys = {} for i = 1, ARGV[1] do keys[i] = i % 7 == 0 and 'none' or 'k' end \
        local values = redis.call('MGET', unpack(keys)) return {#values, #values[8], values[7]}";
    assert_eq!(show(&client.call(&["EVAL", script, "0", "8"])), "*3 :8 :1048576 _");
    let refused = show(&client.call(&["EVAL", script, "0", "7000"]));
    assert!(refused.starts_with("-ERR") && refused.contains("read 256 MiB"), "{refused}");

    let repeated = |command: &[&'static str], word, count| [command, &vec![word; count]].concat();
    let refused = show(&client.call(&repeated(&["MGET"], "k", 7_000)));
    assert!(refused.starts_with("-ERR the reply exceeds 512 MiB"), "{refused}");
    for subcommand in ["INFO", "DOCS"] {
        let refused = show(&client.call(&repeated(&["COMMAND", subcommand], "client", 100_000)));
        assert!(refused.starts_with("-ERR at most 4096"), "{refused}");
    }
    assert!(peak_mib() < before + 200, "{} MiB after {before}", peak_mib());
    let values = client.call(&repeated(&["MGET"], "k", 20));
    assert!(matches!(values, Value::Array(values) if values.len() == 20));
    frontends.close().await;
}

/// With backtracking, the matches would take minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_patterns_are_matched() {
    let frontends = Frontends::open().await;
    let (mut client, mut subscriber) = (frontends.connect(), frontends.connect());
    let names: Vec<_> = (0..20).map(|number| format!("{}{number}", "a".repeat(50_000))).collect();
    names.iter().for_each(|name| assert_eq!(show(&client.call(&["SET", name, "1"])), "+OK"));
    let expected = Value::Array(vec![Value::Bulk(names[17].clone().into())]);
    let patterns = [format!("*{}17", "a".repeat(25_000)), format!("*[{}1]7*", "b".repeat(25_000))];
    for pattern in &patterns {
        assert!(client.call(&["KEYS", pattern]) == expected);
        let page = client.call(&["SCAN", "0", "MATCH", pattern, "COUNT", "1000"]);
        assert!(matches!(page, Value::Array(page) if page[1] == expected));
        subscriber.call(&["PSUBSCRIBE", pattern]);
    }
    for (name, receivers) in [(&names[16], ":0"), (&names[17], ":2")] {
        assert_eq!(show(&client.call(&["PUBLISH", name, "message"])), receivers);
    }
    // A scan takes smaller steps for this one, and still finds every key.
    let (pattern, mut cursor) = (format!("*{}1?*", "a".repeat(4_000)), "0".to_owned());
    let mut count = 0;
    loop {
        let page = client.call(&["SCAN", &cursor, "MATCH", &pattern, "COUNT", "1000"]);
        let Value::Array(page) = page else { panic!("no page") };
        let [Value::Bulk(next), Value::Array(keys)] = &page[..] else { panic!("no keys") };
        (cursor, count) = (String::from_utf8(next.to_vec()).unwrap(), count + keys.len());
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(count, 10);
    frontends.close().await;
}
