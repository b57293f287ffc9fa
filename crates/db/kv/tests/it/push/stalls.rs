//! One client's large command does not stall the others.

use std::time::Duration;

use tokio::time::timeout;

use super::Site;
use crate::cluster::{n, within};
use crate::shards::{change, group};

/// Repeats a read, each time with more work, until a write overtakes it: the write is acknowledged
/// first, and the read returns the state before it.
async fn overtake_a_read(site: &Site, request: fn(&str) -> String) {
    let (mut reader, mut writer) = (site.connect(n(1)).await, site.connect(n(1)).await);
    let members: Vec<_> = (0..2_000).map(|it| it.to_string()).collect();
    writer.write(&format!("SADD set {}", members.join(" "))).await;
    // More inputs would exceed the limit on the work of one command.
    for inputs in (3..).map(|round: u32| 1_usize << round.min(10)) {
        let count: usize = writer.retry("SCARD set").await.parse().unwrap();
        let request = request(&format!("SINTERCARD {inputs}{}", " set".repeat(inputs)));
        let (queued, last) = request.rsplit_once('\n').unwrap_or(("", &request));
        for line in queued.lines() {
            reader.call(line).await;
        }
        reader.send(last).await;
        assert_eq!(writer.write(&format!("SADD set new{count}")).await, "1");
        // This only polls for a reply that has arrived.
        if timeout(Duration::ZERO, reader.next()).await.is_ok() {
            continue;
        }
        let found: usize = reader.next().await.trim_matches(['[', ']']).parse().unwrap();
        if found == count {
            return;
        }
        assert_eq!(found, count + 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_does_not_wait_for_a_long_read() {
    let site = Site::of(1).await;
    for is_sharded in [false, true] {
        if is_sharded {
            change(&site.cluster.handle(n(1)), |it| it.join(group(2), vec![n(1)])).await;
        }
        within("a write during a read", overtake_a_read(&site, str::to_owned)).await;
        let transaction = |read: &str| format!("MULTI\n{read}\nEXEC");
        within("a write during a transaction", overtake_a_read(&site, transaction)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_during_a_long_read_leaves_its_result_right() {
    let site = Site::of(1).await;
    let (mut reader, mut writer) = (site.connect(n(1)).await, site.connect(n(1)).await);
    let members: Vec<_> = (0..2_000).map(|it| it.to_string()).collect();
    for inputs in [64, 256, 1_024] {
        writer.write(&format!("SADD set {}", members.join(" "))).await;
        reader.send(&format!("SINTERCARD {inputs}{}", " set".repeat(inputs))).await;
        // These give the read the time to reach its pin.
        for _ in 0..20 {
            writer.write("INCR other").await;
        }
        writer.write("FLUSHALL").await;
        let reply = reader.next().await;
        assert!(reply == "2000" || reply == "0", "{reply}");
    }
}

/// Doubles the list until a whole series of writes is acknowledged during one `SORT_RO` of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_do_not_wait_for_a_sort_by_other_keys() {
    const WRITES: usize = 20;
    let site = Site::of(1).await;
    let (mut reader, mut writer) = (site.connect(n(1)).await, site.connect(n(1)).await);
    writer.write("MSET w1 2 w2 1").await;
    let (push, sort) =
        (format!("RPUSH list{}", " 1 2".repeat(5_000)), "SORT_RO list BY w* LIMIT 0 1");
    for (queued, last, expected) in [(vec![], sort, "[2]"), (vec!["MULTI", sort], "EXEC", "[[2]]")]
    {
        for round in 0.. {
            assert!(round < 8, "the writes have waited for every {last}");
            for line in &queued {
                reader.call(line).await;
            }
            reader.send(last).await;
            for _ in 0..WRITES {
                writer.write("INCR other").await;
            }
            // This only polls for a reply that has arrived.
            if timeout(Duration::ZERO, reader.next()).await.is_err() {
                assert_eq!(reader.next().await, expected);
                break;
            }
            for _ in 0..1 << round {
                writer.write(&push).await;
            }
        }
    }
}

/// A group serves nothing else while it applies an entry, so the work of an entry must follow from
/// its size: the pages of a large copy must arrive in the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_collection_is_copied_outside_its_group() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    let element = format!(" {}", "x".repeat(900));
    client.write(&format!("RPUSH small{}", element.repeat(50))).await;
    client.write(&format!("RPUSH large{}", element.repeat(5_000))).await;
    let logged_bytes = || site.cluster.handle(n(1)).monitor().applied_bytes();
    for (command, reply, is_logged) in [
        ("COPY small a", "[1 50]", false),
        ("COPY large b", "[1 5000]", true),
        ("RENAME large c", "[OK 5000]", true),
        ("RENAME c {c}d", "[OK 5000]", false),
        ("EVAL return(redis.call('copy','b','e')) 0 e", "[1 5000]", true),
    ] {
        let (before, target) = (logged_bytes(), command.rsplit(' ').next().unwrap());
        client.send(&format!("MULTI\n{command}\nLLEN {target}\nEXEC")).await;
        client.expect(&["OK", "QUEUED", "QUEUED", reply]).await;
        // The count includes an entry only after its reply.
        client.write("SET later 1").await;
        assert_eq!(logged_bytes() - before > 40_000, is_logged, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_collection_is_copied_outside_its_group_in_unusual_transactions_too() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    let element = format!(" {}", "x".repeat(900));
    client.write(&format!("RPUSH small{}", element.repeat(12))).await;
    client.write(&format!("RPUSH large{}", element.repeat(5_000))).await;
    let logged_bytes = || site.cluster.handle(n(1)).monitor().applied_bytes();
    for (earlier, count, exec) in [
        ("", 0, "KONTIKI.ONCE token EXEC"),
        ("COPY small other\n", 64, "EXEC"),
        ("INCR n\n", 70_000, "EXEC"),
    ] {
        client.write("DEL copy").await;
        let before = logged_bytes();
        client.call("MULTI").await;
        for lines in vec![earlier; count].chunks(1_000) {
            client.send(&lines.concat()).await;
            client.expect(&vec!["QUEUED"; lines.len()]).await;
        }
        client.send(&format!("COPY large copy\nLLEN copy\n{exec}")).await;
        client.expect(&["QUEUED", "QUEUED"]).await;
        assert!(client.next().await.ends_with("1 5000]"), "{count}");
        client.write("SET later 1").await;
        assert!(logged_bytes() - before > 4_000_000, "{count}");
    }
}
