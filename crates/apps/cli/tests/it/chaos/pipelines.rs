//! A pipelining client: its commands on shared keys keep their order, and `KEYS` never shows half
//! of another client's transaction.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use stdx::Prng;
use tokio::time::sleep;

use super::clients::{Load, PAIR, UNWATCHED};
use super::frontends::{Answer, Redis};

/// The pause between two pipelines. On a sharded cluster each `KEYS` locks all slots.
const PAUSE: Duration = Duration::from_millis(250);

type Replies = (Option<String>, Vec<Option<String>>, Vec<String>);

/// Sends pipelines until one is answered after the load is over.
pub(crate) async fn send_pipelines(load: Arc<Load>, mut redis: Redis) {
    for round in 0_u64.. {
        let is_last = load.is_over();
        // New keys each time: an earlier write with an unknown outcome may still take effect.
        let [a, b] = ["a", "b"].map(|key| format!("pipeline/{round}/{key}"));
        let mut pipeline = redis::pipe();
        pipeline.mset(&[(&a, "1"), (&b, "1")]).ignore();
        pipeline.append(&a, "2").ignore().get(&a);
        pipeline.del(&[&a, &b]).ignore().set(&b, "3").ignore();
        pipeline.mget(&[&a, &b]);
        pipeline.keys(format!("{}/*", load.present(PAIR)));
        if let Answer::Done((first, last, pairs)) = redis.run_all::<Replies>(&pipeline).await {
            assert_eq!(first.as_deref(), Some("12"), "round {round}");
            assert_eq!(last, [None, Some("3".to_owned())], "round {round}");
            let halves = pairs.iter().filter(|key| key.ends_with("/a")).count();
            assert_eq!(2 * halves, pairs.len(), "half of a pair: {pairs:?}");
            if is_last {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}

/// Sends a web application's random mixes of reads, writes, scripts, pops and messages. Each reply
/// must be what the commands before it imply.
pub(crate) async fn send_mixed_pipelines(load: Arc<Load>, mut redis: Redis, mut prng: Prng) {
    const SCRIPT: &str = "return redis.call('incr', KEYS[1])";
    for round in 0_u64.. {
        let is_last = load.is_over();
        let keys = ["a", "b", "c", "list"].map(|key| format!("{UNWATCHED}mixed/{round}/{key}"));
        let (mut pipeline, mut expected, mut counts) = (redis::pipe(), Vec::new(), [0_i64; 4]);
        let text = |count: i64| match count {
            0 => Value::Nil,
            _ => Value::BulkString(count.to_string().into()),
        };
        for _ in 0..=prng.below(60) {
            let at = prng.index(3);
            let (command, changed, reply) = match prng.below(7) {
                0 | 1 => {
                    (redis::Cmd::incr(&keys[at], 1), Some((at, 1)), Value::Int(counts[at] + 1))
                }
                2 => {
                    let script = redis::cmd("EVAL").arg(SCRIPT).arg(1).arg(&keys[at]).clone();
                    (script, Some((at, 1)), Value::Int(counts[at] + 1))
                }
                3 => (redis::Cmd::get(&keys[at]), None, text(counts[at])),
                4 => {
                    let values = counts[..3].iter().copied().map(text).collect();
                    (redis::Cmd::mget(&keys[..3]), None, Value::Array(values))
                }
                5 if counts[3] > 0 => {
                    (redis::Cmd::rpop(&keys[3], None), Some((3, -1)), text(counts[3]))
                }
                5 => (redis::Cmd::rpush(&keys[3], &[1, 2]), Some((3, 2)), Value::Int(2)),
                _ => (redis::Cmd::publish("unheard", round), None, Value::Int(0)),
            };
            changed.into_iter().for_each(|(at, by)| counts[at] += by);
            pipeline.add_command(command);
            expected.push(reply);
        }
        pipeline.del(&keys).ignore();
        if let Answer::Done(replies) = redis.run_all::<Vec<Value>>(&pipeline).await {
            assert_eq!(replies, expected, "round {round}");
            if is_last {
                return;
            }
        }
        sleep(PAUSE).await;
    }
}
