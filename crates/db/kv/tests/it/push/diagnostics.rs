//! `MONITOR`, `SLOWLOG`, `COMMANDLOG`, `LATENCY`, `ROLE`, `CONFIG` and statistics.

use super::{Site, compare_with_redis};
use crate::cluster::n;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_monitor_sees_each_command_once_and_no_password() {
    let site = Site::of(1).await;
    let (mut monitor, mut client) = (site.connect(n(1)).await, site.connect(n(1)).await);
    assert_eq!(monitor.call("MONITOR").await, "OK");
    let script =
        "SET k \"\u{e9}\\ \n GET k \n AUTH user secret \n AUTH \n CONFIG GET save \n NOSUCH
        KEYS * \n MULTI \n DEL k \n EXEC \n PUBLISH c m";
    client.send(script).await;
    let peer = client.0.stream.local_addr().unwrap();
    for expected in [
        r#""SET" "k" "\"\xc3\xa9\\""#,
        r#""GET" "k""#,
        r#""KEYS" "*""#,
        r#""MULTI""#,
        r#""DEL" "k""#,
        r#""EXEC""#,
        r#""PUBLISH" "c" "m""#,
    ] {
        let line = monitor.next().await;
        let (time, rest) = line.split_once(' ').unwrap();
        assert!(time.parse::<f64>().unwrap() > 1e9);
        assert_eq!(rest, format!("[0 {peer}] {expected}"));
    }
    client.send("SELECT 2\nGET k\nFLUSHDB").await;
    for expected in [r#""SELECT" "2""#, r#""GET" "k""#, r#""FLUSHDB""#] {
        assert!(monitor.next().await.ends_with(&format!("[2 {peer}] {expected}")));
    }
    let lines = "KONTIKI.ONCE t ACL SETUSER bob >secret \n MULTI \n SELECT 3 \n GET k \n EXEC";
    client.send(lines).await;
    for (database, name) in [(2, "MULTI"), (3, "SELECT"), (3, "GET")] {
        let (line, expected) = (monitor.next().await, format!("[{database} {peer}] \"{name}"));
        assert!(line.contains(&expected), "{line}");
    }
    assert!(monitor.next().await.ends_with(r#""EXEC""#));
    assert_eq!(monitor.call("RESET").await, "RESET");
    assert!(monitor.call("CLIENT INFO").await.contains("flags=N"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statistics_count_the_commands_of_a_transaction_that_ran() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry("SET k 1").await, "OK");
    let lines = "MULTI \n INCR k \n EXEC \n WATCH k \n SET k 1 \n MULTI \n DECR k \n EXEC";
    client.send(lines).await;
    for _ in lines.lines() {
        client.next().await;
    }
    let info = client.call("INFO commandstats").await;
    assert!(info.contains("cmdstat_incr:calls=1"), "{info}");
    assert!(!info.contains("cmdstat_decr"), "{info}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slow_log_keeps_the_latest_commands_abridged() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    client.call("CLIENT SETNAME worker").await;
    let all = "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 2";
    assert_eq!(client.call(all).await, "OK");
    client.call("CONFIG SET masterauth hunter2").await;
    assert!(!client.call("SLOWLOG GET -1").await.contains("hunter2"));
    let (long, many) = ("v".repeat(130), "k ".repeat(40));
    client.call(&format!("SET k {long}")).await;
    client.call(&format!("EXISTS {many}")).await;
    let log = client.call("SLOWLOG GET -1").await;
    let peer = client.0.stream.local_addr().unwrap();
    let newer = format!("[EXISTS {}... (10 more arguments)] {peer} worker]", &many[..60]);
    let older = format!("[SET k {}... (2 more bytes)] {peer} worker]]", &long[..128]);
    assert!(log.contains(&newer) && log.ends_with(&older), "{log}");
    client.call("CONFIG SET slowlog-log-slower-than -1").await;
    client.send("SLOWLOG LEN\nSLOWLOG RESET\nSLOWLOG LEN").await;
    client.expect(&["2", "OK", "0"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_latency_spike_is_recorded_once_monitoring_is_on() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    client.send("DEBUG SLEEP 0.03\nLATENCY LATEST").await;
    client.expect(&["OK", "[]"]).await;
    client.call("CONFIG SET latency-monitor-threshold 20").await;
    // The reply follows the pause, so another connection sees the spike at once.
    site.connect(n(1)).await.call("DEBUG SLEEP 0.03").await;
    assert!(client.call("LATENCY LATEST").await.starts_with("[[command "));
    assert!(client.call("LATENCY DOCTOR").await.contains("command: "));
    let history = client.call("LATENCY HISTORY command").await;
    let millis = history.split([' ', ']']).nth(1).unwrap();
    assert!(millis.parse::<u64>().unwrap() >= 20, "{history}");
    client.call("CONFIG SET latency-monitor-threshold 0").await;
    assert_eq!(client.call("LATENCY RESET other").await, "0");
    assert_eq!(client.call("LATENCY RESET command").await, "1");
    let role = client.call("ROLE").await;
    assert!(role.starts_with("[master ") && role.ends_with(" []]"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_are_validated_as_in_redis_and_set_all_or_none() {
    compare_with_redis(
        "CONFIG SET slowlog-max-len x \n CONFIG SET slowlog-log-slower-than -2
        CONFIG SET slowlog-max-len 5 lazyfree-lazy-expire maybe \n CONFIG GET slowlog-max-len
        CONFIG SET set-max-intset-entries 7 lazyfree-lazy-expire YES
        CONFIG GET set-max-intset-entries \n CONFIG GET lazyfree-lazy-expire
        CONFIG SET maxmemory-policy noeviction \n CONFIG SET notify-keyspace-events Kq",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_of_another_node_is_listed_and_can_be_killed_by_its_id() {
    let site = Site::of(3).await;
    let (mut operator, mut worker) = (site.connect(n(1)).await, site.connect(n(2)).await);
    worker.call("CLIENT SETNAME worker").await;
    operator.until("CLIENT LIST", "name=worker").await;
    assert_eq!(operator.call("CLIENT LIST TYPE pubsub").await, "");
    assert_eq!(operator.call("CLIENT KILL TYPE normal").await, "0");
    let id = worker.call("CLIENT ID").await;
    assert_eq!(operator.call(&format!("CLIENT KILL ID {id}")).await, "1");
    assert_eq!(worker.try_next().await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_log_has_slow_commands_and_large_requests() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    let settings =
        "CONFIG SET commandlog-request-larger-than 200 commandlog-execution-slower-than 0";
    assert_eq!(client.call(settings).await, "OK");
    client.send(&format!("SET small 1\nSET large {}\nGET small", "v".repeat(300))).await;
    client.expect(&["OK", "OK", "1"]).await;
    let large = client.call("COMMANDLOG GET -1 LARGE-REQUEST").await;
    assert!(large.contains(" [SET large vvv") && !large.contains("small"), "{large}");
    assert!(client.call("COMMANDLOG GET -1 slow").await.contains("[SET small 1]"));
    assert_eq!(
        client.call("CONFIG GET slowlog-log-slower-than").await,
        "[slowlog-log-slower-than 0]"
    );
    let lines = "COMMANDLOG LEN large-request\nCOMMANDLOG RESET large-request\nCOMMANDLOG LEN large-request";
    client.send(lines).await;
    client.expect(&["1", "OK", "0"]).await;
    assert_eq!(client.call("COMMANDLOG LEN large-reply").await, "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_logs_a_large_reply_once_with_its_size() {
    for site in [Site::of(1).await, Site::sharded().await] {
        let (mut client, value) = (site.connect(n(1)).await, "v".repeat(300));
        for line in [format!("SET k {value}"), format!("SET {value} 1")] {
            assert_eq!(client.retry(&line).await, "OK");
        }
        client.call(&format!("RPUSH list {value} {value}")).await;
        assert_eq!(client.call("CONFIG SET commandlog-reply-larger-than 308").await, "OK");
        let echo = format!("ECHO {value}");
        for (lines, logged) in [
            ("STRLEN k\nGET k\nGETRANGE k 1 -1", " 308 [GET k] "),
            ("SET a 1\nNOSUCH\nGET k\nSET b 1", " 308 [GET k] "),
            ("SET a 1\nLPOP list\nSET b 1", " 308 [LPOP list] "),
            ("BLPOP list 0", " 322 [BLPOP list 0] "),
            ("KEYS v*", " 312 [KEYS v*] "),
            ("MULTI\nGET k\nSET k2 1\nEXEC", " 317 [EXEC] "),
            ("EVAL return(1) 0\nEVAL return(('v'):rep(300)) 0", " 308 [EVAL return(('v')"),
            (&echo, " 308 [ECHO vvv"),
        ] {
            assert_eq!(client.call("COMMANDLOG RESET large-reply").await, "OK");
            client.send(lines).await;
            for _ in lines.lines() {
                client.try_next().await.unwrap();
            }
            assert_eq!(client.call("COMMANDLOG LEN large-reply").await, "1", "{lines}");
            let log = client.call("COMMANDLOG GET 1 large-reply").await;
            assert!(log.contains(logged), "{lines}: {log}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streamed_reply_is_logged_by_default() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry("SETRANGE k 999999 v").await, "1000000");
    assert_eq!(client.call("GET k").await.len(), 1_000_000);
    // Twenty copies exceed the replies that are kept in memory.
    client.call(&format!("MGET{}", " k".repeat(20))).await;
    assert_eq!(client.call("COMMANDLOG LEN large-reply").await, "1");
    let log = client.call("COMMANDLOG GET 1 large-reply").await;
    assert!(log.contains(" 20000245 [MGET k k "), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_path_counts_its_error_replies_once() {
    for site in [Site::of(1).await, Site::sharded().await] {
        let mut client = site.connect(n(1)).await;
        assert_eq!(client.retry("SET k text").await, "OK");
        client.call("CONFIG RESETSTAT").await;
        let lines = "LPUSH k x \n LRANGE k 0 1 \n NOSUCH \n EVAL return{err='MINE'} 0 \n MULTI
            LPOP k \n EXEC \n EXEC";
        for line in lines.lines() {
            client.call(line).await;
        }
        let info = client.call("INFO errorstats stats").await;
        for line in ["WRONGTYPE:count=3", "_ERR:count=2", "MINE:count=1", "error_replies:6"] {
            assert!(info.contains(line), "{line}: {info}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slots_are_ranked_by_their_keys() {
    for (site, node) in [(Site::of(1).await, 1), (Site::sharded().await, 2)] {
        let mut client = site.connect(n(node)).await;
        // The slots of `a` and `b` are 15495 and 3300.
        assert_eq!(client.retry("MSET {a}1 x {a}2 x b x").await, "OK");
        let ranking = "[[15495 [key-count 2]] [3300 [key-count 1]]]";
        client.until("CLUSTER SLOT-STATS ORDERBY key-count LIMIT 2", ranking).await;
        let range = client.call("CLUSTER SLOT-STATS SLOTSRANGE 3299 3300").await;
        assert_eq!(range, "[[3299 [key-count 0]] [3300 [key-count 1]]]");
        let fewest = client.call("CLUSTER SLOT-STATS ORDERBY key-count ASC LIMIT 1").await;
        assert_eq!(fewest, "[[0 [key-count 0]]]");
        for wrong in [
            "SLOTSRANGE 2 1",
            "SLOTSRANGE 0 16384",
            "ORDERBY cpu-usec",
            "ORDERBY key-count LIMIT 0",
        ] {
            assert!(client.call(&format!("CLUSTER SLOT-STATS {wrong}")).await.contains("ERR "));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_learns_of_the_flushes_that_ran_and_of_no_others() {
    let site = Site::of(3).await;
    let mut client = site.connect(n(2)).await;
    assert_eq!(client.retry("SET k 1").await, "OK");
    let lines = "MULTI \n SWAPDB 7 8 \n DISCARD \n WATCH k \n SET k 2 \n MULTI \n FLUSHALL \n EXEC
        SWAPDB 1 99 \n SELECT 2 \n FLUSHDB \n MULTI \n SELECT 3 \n FLUSHDB \n EXEC
        KONTIKI.ONCE t SWAPDB 0 1";
    for line in lines.lines() {
        client.call(line).await;
    }
    let peer = client.0.stream.local_addr().unwrap();
    let expected = ["FLUSHDB of database 2", "FLUSHDB of database 3", "SWAPDB 0 1"];
    let expected = expected.map(|it| format!("{it} by default from {peer}"));
    let handle = site.cluster.handle(n(1));
    let are_listed = async || {
        let events =
            handle.monitor().diagnose(kv_node::api::diagnosis::Viewer::Trusted).await.events;
        let mut texts =
            Vec::from_iter(events.into_iter().map(|it| it.text).filter(|it| it.contains(" by ")));
        texts.sort();
        texts == expected
    };
    testkit::clock::eventually(testkit::DEADLINE, "the flushes", are_listed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_slow_log_keeps_the_slowest_call_of_each_command() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    client.retry("CONFIG SET slowlog-log-slower-than 0").await;
    client.retry("SORT numbers").await;
    for _ in 0..300 {
        client.call("GET key").await;
    }
    assert_eq!(client.call("SLOWLOG LEN").await, "128");
    assert!(client.call("SLOWLOG GET -1").await.contains("[SORT numbers]"));
    let monitor = site.cluster.handle(n(1));
    let found = monitor.monitor().diagnose(kv_node::api::diagnosis::Viewer::Trusted).await;
    let calls = |name: &[u8]| {
        let calls = found.slow_commands.iter().filter(|it| it.arguments[0] == name);
        Vec::from_iter(calls.map(|it| it.user.as_str()))
    };
    assert_eq!([calls(b"SORT"), calls(b"GET")], [["default"]; 2]);
}
