//! A region with a single actor.

use std::collections::BTreeMap;

use bytes::Bytes;
use geo::proto as pb;
use tokio_stream::StreamExt as _;

use crate::regions::{Region, everything};

#[tokio::test]
async fn one_actor_get() {
    let region = Region::start("a", 1, &[]).await;
    assert_eq!(region.client(0).get("nothing").await.unwrap(), None);
}

#[tokio::test]
async fn one_actor_put1() {
    let region = Region::start("a", 1, &[]).await;
    region.client(0).put("k", "v").await.unwrap();
    assert_eq!(region.client(0).get("k").await.unwrap().as_deref(), Some(&b"v"[..]));
}

#[tokio::test]
async fn one_actor_put2() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    for (key, value) in [("k", "1"), ("l", "2"), ("k", "3")] {
        client.put(key, value).await.unwrap();
    }
    let expected = [("k", "3"), ("l", "2")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(everything(&client).await, expected);
}

#[tokio::test]
async fn one_actor_list1() {
    let region = Region::start("a", 1, &[]).await;
    assert_eq!(everything(&region.client(0)).await, []);
}

#[tokio::test]
async fn one_actor_list2() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    for number in 0..100 {
        client.put(format!("{}/{number}", number % 3), "v").await.unwrap();
    }
    let (entries, _) = client.list("1/", Bytes::new()).await.unwrap();
    assert_eq!(entries.len(), 33);
}

/// Runs a trace of operations, and checks each reply against a map.
async fn trace(client: &geo::Client, mark: &str) {
    let mut model = BTreeMap::new();
    let mut prng = stdx_prng(7);
    for step in 0..200 {
        let key = format!("{mark}/{}", prng() % 20);
        match prng() % 4 {
            0 => {
                let value = client.get(key.clone()).await.unwrap();
                let value = value.map(|value| String::from_utf8(value.to_vec()).unwrap());
                assert_eq!(value.as_ref(), model.get(&key));
            }
            1 => {
                client.delete(key.clone()).await.unwrap();
                model.remove(&key);
            }
            _ => {
                client.put(key.clone(), step.to_string()).await.unwrap();
                model.insert(key, step.to_string());
            }
        }
    }
    let (entries, _) = client.list(format!("{mark}/"), Bytes::new()).await.unwrap();
    assert_eq!(entries.len(), model.len());
}

fn stdx_prng(seed: u64) -> impl FnMut() -> u64 {
    let mut prng = stdx::Prng::from_seed(seed);
    move || prng.next_u64() >> 8
}

#[tokio::test]
async fn one_actor_trace() {
    let region = Region::start("a", 1, &[]).await;
    trace(&region.client(0), "t").await;
}

async fn clients(count: usize) {
    let region = Region::start("a", 1, &[]).await;
    let tracing = (0..count).map(|number| {
        let client = region.client(0);
        tokio::spawn(async move { trace(&client, &number.to_string()).await })
    });
    for traced in tracing.collect::<Vec<_>>() {
        traced.await.unwrap();
    }
}

#[tokio::test]
async fn one_actor_multi_client1() {
    clients(2).await;
}

#[tokio::test]
async fn one_actor_multi_client2() {
    clients(10).await;
}

#[tokio::test]
async fn a_pipeline_answers_in_order_and_reads_see_writes_before_them() {
    use pb::operation::Operation;
    let region = Region::start("a", 1, &[]).await;
    let put =
        |value: &str| Operation::Put(pb::Entry { key: "k".into(), value: value.to_owned().into() });
    let request = |operations: Vec<Operation>| pb::PipelineRequest {
        operations: operations
            .into_iter()
            .map(|operation| pb::Operation { operation: Some(operation) })
            .collect(),
        ..pb::PipelineRequest::default()
    };
    let get = || Operation::Get("k".into());
    let requests = vec![
        request(vec![put("1"), get(), put("2"), get()]),
        request(vec![get(), Operation::Delete("k".into()), get()]),
    ];
    let mut stub = region.client(0).stub().unwrap();
    let answers = stub.pipeline(tokio_stream::iter(requests)).await.unwrap().into_inner();
    let answers: Vec<_> = answers.map(Result::unwrap).collect().await;
    let values = answers.iter().map(|answer| {
        let values = answer.results.iter().filter(|result| result.found);
        values.map(|result| result.value.to_vec()).collect::<Vec<_>>()
    });
    assert_eq!(
        values.collect::<Vec<_>>(),
        [vec![b"1".to_vec(), b"2".to_vec()], vec![b"2".to_vec()]]
    );
}

#[tokio::test]
async fn a_watch_has_the_current_keys_and_then_their_changes() {
    let region = Region::start("a", 2, &[]).await;
    let (here, there) = (region.client(0), region.client(1));
    here.put("x/1", "1").await.unwrap();
    here.put("y", "1").await.unwrap();
    let mut stub = here.stub().unwrap();
    let request = pb::WatchRequest { prefix: "x/".into(), only_changes: false };
    let mut events = stub.watch(request).await.unwrap().into_inner();
    let mut next = async || {
        let event = events.message().await.unwrap().unwrap();
        let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let value = if event.deleted { "deleted".to_owned() } else { text(event.value) };
        (text(event.key), value, event.caught_up)
    };
    let event = |key: &str, value: &str, end| (key.to_owned(), value.to_owned(), end);
    assert_eq!(next().await, event("x/1", "1", false));
    assert_eq!(next().await, event("", "", true));
    there.put("x/2", "2").await.unwrap();
    there.put("y", "2").await.unwrap();
    assert_eq!(next().await, event("x/2", "2", false));
    here.delete("x/1").await.unwrap();
    assert_eq!(next().await, event("x/1", "deleted", false));
}

fn batch(operation: pb::operation::Operation, session: Bytes) -> pb::PipelineRequest {
    let operation = Some(operation);
    pb::PipelineRequest { operations: vec![pb::Operation { operation }], session }
}

fn put_batch(value: Bytes) -> pb::PipelineRequest {
    let key = "k".into();
    batch(pb::operation::Operation::Put(pb::Entry { key, value }), Bytes::new())
}

fn get_batch(session: Bytes) -> pb::PipelineRequest {
    batch(pb::operation::Operation::Get("k".into()), session)
}

async fn pipeline(region: &Region, batches: Vec<pb::PipelineRequest>) -> Vec<pb::PipelineResponse> {
    let mut stub = region.client(0).stub().unwrap();
    let answers = stub.pipeline(tokio_stream::iter(batches)).await.unwrap();
    answers.into_inner().map(Result::unwrap).collect().await
}

#[tokio::test]
async fn a_batch_of_reads_sees_the_writes_that_are_being_logged() {
    let dir = tempfile::tempdir().unwrap();
    let region = Region::start_in("a", 1, &[], Some(dir.path())).await;
    let values: Vec<Bytes> = (0..20).map(|it| it.to_string().into()).collect();
    let pair = |value: &Bytes| [put_batch(value.clone()), get_batch(Bytes::new())];
    let answers = pipeline(&region, values.iter().flat_map(pair).collect()).await;
    let reads = answers.chunks(2).map(|it| it[1].results[0].value.clone());
    assert_eq!(reads.collect::<Vec<_>>(), values);
}

#[tokio::test]
async fn a_refused_batch_returns_its_session() {
    testkit::clock::go_virtual();
    let eu = Region::start("eu", 1, &[]).await;
    let us = Region::start("us", 1, &[&eu]).await;
    eu.meet(1).await;
    us.meet(1).await;
    eu.relay.block(true);
    us.relay.block(true);
    let session = pipeline(&eu, vec![put_batch("v".into())]).await.remove(0).session;
    let refused = pipeline(&us, vec![get_batch(session.clone())]).await.remove(0);
    assert_ne!(refused.error, "");
    assert_eq!(refused.session, session);
}

#[tokio::test]
async fn a_watch_does_not_go_back_once_it_has_caught_up() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    // More than a page, and more than the connection buffers.
    for number in 0..400 {
        client.put(format!("a{number}"), "v".repeat(50_000)).await.unwrap();
    }
    let mut stub = client.stub().unwrap();
    let request = pb::WatchRequest::default();
    let mut events = stub.watch(request).await.unwrap().into_inner();
    events.message().await.unwrap().unwrap();
    for value in ["1", "2", "3"] {
        client.put("z", value).await.unwrap();
    }
    while !events.message().await.unwrap().unwrap().caught_up {}
    client.put("z", "4").await.unwrap();
    assert_eq!(events.message().await.unwrap().unwrap().value, "4");
}
