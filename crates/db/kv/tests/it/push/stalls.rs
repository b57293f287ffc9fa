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
