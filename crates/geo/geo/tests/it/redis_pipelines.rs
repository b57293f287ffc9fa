//! Long pipelines of `SET`s, whose changes share blocks, reach every reader of the store.

use std::collections::BTreeMap;

use bytes::Bytes;
use stdx::Prng;

use crate::redis::{Redis, start};
use crate::regions::{REMOTE, Region, eventually, everything};

type Model = BTreeMap<String, String>;

/// Draws a pipeline and its replies: runs of `SET`s of all sizes between reads and deletions.
fn draw_pipeline(prng: &mut Prng, model: &mut Model) -> (String, String) {
    let (mut commands, mut replies) = (Vec::new(), Vec::new());
    for step in 0..400 {
        let key = format!("k{}", prng.below(150));
        let (command, reply) = match prng.below(40) {
            0 => {
                let value = model.get(&key).map_or("nil", String::as_str);
                (format!("GET {key}"), value.to_owned())
            }
            1 => {
                let count = usize::from(model.remove(&key).is_some());
                (format!("DEL {key}"), count.to_string())
            }
            kind => {
                let length = if kind == 2 { 3_000 } else { prng.index(300) };
                let value = format!("{step}{}", "v".repeat(length));
                let expiry = if kind == 3 { " EX 100000" } else { "" };
                let command = format!("SET {key} {value}{expiry}");
                model.insert(key, value);
                (command, "OK".to_owned())
            }
        };
        commands.push(command);
        replies.push(reply);
    }
    (commands.join(";"), replies.join("; "))
}

async fn await_contents(region: &Region, actor: usize, model: &Model) {
    let expected = Vec::from_iter(model.clone());
    let client = region.client(actor);
    eventually(10 * REMOTE, "it has every write", async || everything(&client).await == expected)
        .await;
}

#[tokio::test]
async fn pipelined_sets_reach_watchers_actors_regions_and_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (mut prng, mut model) = (Prng::from_seed(1), Model::new());
    let eu = start("eu", &[], Some(dir.path())).await;
    let us = start("us", &[&eu], None).await;
    let mut redis = Redis::of(&eu).await;
    let (commands, replies) = draw_pipeline(&mut prng, &mut model);
    assert_eq!(redis.ask(&commands).await, replies);

    let mut events = eu.server.local().watch("k", 1_000).await.unwrap();
    let mut watched = model.clone();
    let (commands, replies) = draw_pipeline(&mut prng, &mut model);
    assert_eq!(redis.ask(&commands).await, replies);
    // An event is queued before its write is acknowledged.
    while let Ok(event) = events.try_recv() {
        let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
        match event.value {
            Some(value) => watched.insert(text(event.key), text(value)),
            None => watched.remove(&text(event.key)),
        };
    }
    assert_eq!(watched, model);

    await_contents(&eu, 1, &model).await;
    Redis::of(&us).await.await_replies("EXISTS z", "0").await;
    await_contents(&us, 1, &model).await;
    drop((eu, us));
    let eu = start("eu", &[], Some(dir.path())).await;
    await_contents(&eu, 0, &model).await;
}
