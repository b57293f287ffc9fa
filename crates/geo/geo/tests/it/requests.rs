//! Requests that have to wait: for a new region to load, or for an earlier attempt to be durable.

use geo::proto as pb;
use tokio::task::JoinSet;

use crate::regions::Region;

#[tokio::test]
async fn a_new_region_does_not_report_existing_keys_as_missing() {
    let old = Region::start("a", 1, &[]).await;
    old.client(0).put("k", "v").await.unwrap();
    old.relay.block(true);
    let new = Region::start("b", 1, &[&old]).await;
    let client = new.client(0);
    let (read, ()) = tokio::join!(client.get("k"), async {
        assert!(new.status().await.loading);
        client.put("own", "v").await.unwrap();
        assert_eq!(client.get("own").await.unwrap().unwrap(), "v");
        old.relay.block(false);
    });
    match read {
        Ok(value) => assert_eq!(value.unwrap(), "v"),
        Err(status) => assert!(status.message().contains("still loading"), "{status}"),
    }
}

#[tokio::test]
async fn concurrent_attempts_at_different_actors_are_executed_once() {
    let dir = tempfile::tempdir().unwrap();
    let region = Region::start_in("a", 2, &[], Some(dir.path())).await;
    let request = pb::AddRequest { counter: "visits".into(), amount: 1 };
    let mut attempts = JoinSet::new();
    for attempt in 0..40 {
        let mut stub = region.client(attempt % 2).stub().unwrap();
        let request = geo::idempotent(request.clone(), &(attempt / 4).to_string()).unwrap();
        attempts.spawn(async move { stub.add(request).await.unwrap().into_inner().total });
    }
    let mut totals = attempts.join_all().await;
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter((1..=10).flat_map(|total| [total; 4])));
}
