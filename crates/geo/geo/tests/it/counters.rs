//! Listings and watches show a counter as `get` does.

use std::collections::BTreeMap;

use bytes::Bytes;
use geo::proto as pb;
use stdx::Prng;
use testkit::clock::{go_virtual, within};
use tonic::Streaming;

use crate::redis::{Redis, pair, start};

#[tokio::test]
async fn a_listing_has_values_and_counters_of_all_lengths_in_order() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, mut stub) = (Redis::of(&region).await, region.client(0).stub().unwrap());
    let (mut prng, mut model) = (Prng::from_seed(1), BTreeMap::new());
    for _ in 0..150 {
        let mut key: String = (0..prng.range(1..5)).map(|_| ['a', 'b'][prng.index(2)]).collect();
        key += &"z".repeat([0, 0, 130, 258][prng.index(4)]);
        let (command, number) = match prng.below(4) {
            0 => (format!("SET {key} 10"), Some(10)),
            1 => (format!("DEL {key}"), None),
            _ => (format!("INCR {key}"), Some(model.remove(&key).flatten().unwrap_or(0) + 1)),
        };
        redis.ask(&command).await;
        model.insert(key, number);
    }
    for (prefix, limit) in [("", 1), ("", 1_000), ("a", 3), ("ab", 2), ("bbz", 1), ("c", 5)] {
        let (mut listed, mut more) = (Vec::<(Bytes, Bytes)>::new(), true);
        while more {
            let after = listed.last().map(|(key, _)| key.clone()).unwrap_or_default();
            let request =
                pb::ListRequest { prefix: prefix.into(), after, limit, ..Default::default() };
            let page = stub.list(request).await.unwrap().into_inner();
            listed.extend(page.entries.into_iter().map(|it| (it.key, it.value)));
            more = page.more;
        }
        let expected = model.iter().filter(|(key, _)| key.starts_with(prefix));
        let expected = expected
            .filter_map(|(key, number)| Some((key.clone().into(), (*number)?.to_string().into())));
        assert_eq!(listed, Vec::<(Bytes, Bytes)>::from_iter(expected), "{prefix:?}");
    }
}

async fn next(events: &mut Streaming<pb::WatchResponse>) -> String {
    let event = within("an event", events.message()).await.unwrap().unwrap();
    let (key, value) = (event.key.escape_ascii(), event.value.escape_ascii());
    match (event.caught_up, event.deleted) {
        (true, _) => "caught up".to_owned(),
        (_, true) => format!("{key} deleted"),
        _ => format!("{key}={value}"),
    }
}

#[tokio::test]
async fn a_watch_reports_the_increments_of_every_region() {
    go_virtual();
    let [eu, us] = pair().await;
    let mut redis = [Redis::of(&eu).await, Redis::of(&us).await];
    redis[0].ask("INCRBY hits:a 7").await;
    let request = pb::WatchRequest { prefix: "hits:".into(), only_changes: false };
    let mut events = eu.client(0).stub().unwrap().watch(request).await.unwrap().into_inner();
    assert_eq!([next(&mut events).await, next(&mut events).await], ["hits:a=7", "caught up"]);
    for (at, commands, expected) in [
        (0, "INCR other; INCR hits:a", "hits:a=8"),
        (1, "INCRBY hits:a 2", "hits:a=10"),
        (0, "SET hits:a 20", "hits:a=20"),
        (0, "INCR hits:a", "hits:a=21"),
        (0, "DEL hits:a", "hits:a deleted"),
        (1, "INCR hits:b", "hits:b=1"),
    ] {
        let replies = redis[at].ask(commands).await;
        assert!(replies.split("; ").all(|it| it == "OK" || it.parse::<u8>().is_ok()), "{replies}");
        assert_eq!(next(&mut events).await, expected, "{commands}");
    }
}
