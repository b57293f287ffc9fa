//! Scripts and transactions on different nodes that contend for keys in several groups.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::{Client, Site};
use crate::cluster::n;

const ROUNDS: usize = 8;

/// Like a job queue's script, it uses hot keys and a key that differs every time.
const SCRIPT: &str = "local id=redis.call('incr',KEYS[1]);redis.call('incr',KEYS[2]);\
                      redis.call('set','job:'..id,1);return(id)";

/// Runs a request, and returns its last reply; `None` if an election interrupted it.
async fn attempt(client: &mut Client, requests: &[Vec<&str>]) -> Option<String> {
    let mut reply = String::new();
    for request in requests {
        client.send_words(request).await;
        reply = client.next().await;
    }
    assert!(!reply.contains("every attempt"), "a script starved");
    (!reply.starts_with('-')).then_some(reply)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_transactions_and_plain_writes_all_progress() {
    let site = Site::sharded().await;
    let keys = site.key_per_group().await;
    let mut clients = JoinSet::new();
    for nth in 0..21 {
        let (mut client, [a, b, c]) = (site.connect(n(1 + nth % 3)).await, keys.clone());
        clients.spawn(async move {
            // The first group has no hot key, so a transaction locks it before it meets any.
            let own = format!("{{{a}}}{nth}");
            let requests = match nth {
                ..9 => vec![vec!["EVAL", SCRIPT, "2", &c, &b]],
                9..12 => [&["MULTI"][..], &["INCR", &own], &["INCR", &c], &["EXEC"]]
                    .map(<[_]>::to_vec)
                    .into(),
                // With a read they cannot share a two-phase commit.
                12..18 => [&["MULTI"][..], &["GET", &b], &["INCR", &c], &["EXEC"]]
                    .map(<[_]>::to_vec)
                    .into(),
                _ => vec![vec!["INCR", &c]],
            };
            let mut replies = Vec::new();
            for _ in 0..ROUNDS {
                replies.push(attempt(&mut client, &requests).await);
            }
            replies
        });
    }
    let (mut counts, mut served) = (BTreeSet::new(), 0);
    for replies in clients.join_all().await {
        let replies: Vec<_> = replies.into_iter().flatten().collect();
        assert!(replies.len() >= ROUNDS / 2, "a client starved: {replies:?}");
        for reply in replies {
            let count = reply.trim_end_matches(']').rsplit(' ').next().unwrap();
            counts.insert(count.parse::<u64>().unwrap());
            served += 1;
        }
    }
    assert_eq!(counts.len(), served, "an update was lost");
}
