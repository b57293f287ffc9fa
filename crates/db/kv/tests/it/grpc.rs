//! The gRPC frontend, through the client library and with raw requests that it would not send.

use std::time::Duration;

use bytes::Bytes;
use kv::client::{
    Client, Consistency, Expected, Expiry, Listing, Operation, Options, Outcome, Swap, operation,
    operation_result,
};
use kv_core::collections::is_reserved;
use kv_proto::kv::v1 as pb;
use kv_proto::kv::v1::kv_client::KvClient;
use tonic::Code;
use tonic::transport::Channel;

use crate::frontends::Frontends;

fn client(frontends: &Frontends) -> Client {
    Client::new(&Options::new([frontends.grpc.to_string()])).unwrap()
}

async fn get(client: &Client, key: &'static str) -> Option<String> {
    let found = client.get(key, Consistency::Linearizable).await.unwrap();
    found.map(|value| String::from_utf8(value.value.to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_does_what_it_says() {
    let frontends = Frontends::open().await;
    let client = client(&frontends);
    assert_eq!(get(&client, "k").await, None);
    assert_eq!(client.put("k", "v", Expiry::Never).await, Outcome::Committed(()));
    assert_eq!(client.append("k", "w").await, Outcome::Committed(2));
    assert_eq!(get(&client, "k").await.as_deref(), Some("vw"));
    let value = client.get("k", Consistency::Stale).await.unwrap().unwrap();
    assert_eq!((value.version, value.expires_at_ms), (2, 0));
    let set = |expected, value| client.compare_and_set("k", expected, value);
    let cases = [
        (Expected::Absent, "x", Swap::Refused(2)),
        (Expected::Version(1), "x", Swap::Refused(2)),
        (Expected::Version(2), "x", Swap::Stored(3)),
        (Expected::Value("nope".into()), "y", Swap::Refused(3)),
        (Expected::Value("x".into()), "y", Swap::Stored(4)),
    ];
    for (expected, value, swap) in cases {
        assert_eq!(set(expected, value).await, Outcome::Committed(swap));
    }
    let versioned = client.put_versioned("k", "y", Expiry::Never);
    assert_eq!(versioned.await, Outcome::Committed(5));
    assert_eq!(get(&client, "k").await.as_deref(), Some("y"));
    let keys = vec![Bytes::from("k"), Bytes::from("missing")];
    assert_eq!(client.delete(keys).await, Outcome::Committed(1));
    let soon = Expiry::After(Duration::from_secs(100));
    assert_eq!(client.put("e", "v", soon).await, Outcome::Committed(()));
    let value = client.get("e", Consistency::Linearizable).await.unwrap().unwrap();
    assert!(value.expires_at_ms > 0);
    assert_eq!(client.put("e", "w", Expiry::Keep).await, Outcome::Committed(()));
    let kept = client.get("e", Consistency::Linearizable).await.unwrap().unwrap();
    assert_eq!(kept.expires_at_ms, value.expires_at_ms);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_goes_page_by_page_in_order() {
    let frontends = Frontends::open().await;
    let client = client(&frontends);
    for index in 0..25 {
        let done = client.put(format!("list/{index:02}"), "v", Expiry::Never).await;
        assert_eq!(done, Outcome::Committed(()));
    }
    assert_eq!(client.put("other", "v", Expiry::Never).await, Outcome::Committed(()));
    let mut listing =
        Listing { prefix: "list/".into(), limit: Some(10), keys_only: true, ..Listing::default() };
    let (mut keys, mut pages) = (Vec::new(), 0);
    loop {
        let page = client.list(&listing).await.unwrap();
        pages += 1;
        assert!(page.entries.iter().all(|(_, value)| value.is_none()));
        keys.extend(page.entries.into_iter().map(|(key, _)| key));
        match page.next {
            Some(next) => listing.after = Some(next),
            None => break,
        }
    }
    let expected: Vec<_> = (0..25).map(|index| format!("list/{index:02}")).collect();
    assert_eq!((keys, pages), (expected.into_iter().map(Bytes::from).collect(), 3));
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_continues_after_the_empty_key() {
    let frontends = Frontends::open().await;
    frontends.connect().call(&["MSET", "", "v", "\0", "v", "a", "v"]);
    let (client, mut keys) = (client(&frontends), Vec::new());
    let mut listing = Listing { limit: Some(1), ..Listing::default() };
    for _ in 0..3 {
        let page = client.list(&listing).await.unwrap();
        keys.extend(page.entries.into_iter().map(|(key, _)| key));
        listing.after = page.next;
        let is_key = |cursor: &Bytes| keys.contains(cursor);
        assert!(listing.after.iter().all(|it| is_key(it) || is_reserved(it)));
    }
    assert_eq!(keys, ["", "\0", "a"]);
    assert_eq!(listing.after, None);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_runs_in_order_and_fails_one_by_one() {
    let frontends = Frontends::open().await;
    let client = client(&frontends);
    let put = |key: &'static str, value: &'static str| {
        operation::Operation::Put(pb::PutRequest {
            key: key.into(),
            value: value.into(),
            ..pb::PutRequest::default()
        })
    };
    let get = |key: &'static str| {
        operation::Operation::Get(pb::GetRequest {
            key: key.into(),
            consistency: 0,
            max_staleness_ms: 0,
        })
    };
    let operations =
        [put("a", "1"), get("a"), put("a", "2"), put("", "x"), put("b", "3"), get("a"), get("c")]
            .into_iter()
            .map(|operation| Operation { operation: Some(operation) })
            .chain([Operation { operation: None }])
            .collect();
    let results = client.batch(operations).await.committed().unwrap();
    let shown: Vec<String> = results
        .into_iter()
        .map(|result| match result.result.unwrap() {
            operation_result::Result::Put(_) => "put".to_owned(),
            operation_result::Result::Get(get) => match get.value {
                Some(value) => String::from_utf8(value.value.to_vec()).unwrap(),
                None => "none".to_owned(),
            },
            operation_result::Result::Failure(failure) => failure.message,
            other => format!("{other:?}"),
        })
        .collect();
    assert_eq!(
        shown,
        ["put", "1", "put", "the key is empty", "put", "2", "none", "an operation is missing"]
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_a_code_that_says_so() {
    let frontends = Frontends::open().await;
    let endpoint = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let mut raw = KvClient::new(endpoint.connect().await.unwrap());
    let put = |key: Bytes, value: Bytes| pb::PutRequest { key, value, ..pb::PutRequest::default() };
    for (request, message) in [
        (put(Bytes::new(), Bytes::new()), "the key is empty"),
        (
            put(vec![b'k'; 70_000].into(), Bytes::new()),
            "the key of 70000 bytes exceeds the limit of 65472",
        ),
    ] {
        let status = raw.put(request).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, message));
    }
    let get = pb::GetRequest { key: "k".into(), consistency: 9, max_staleness_ms: 0 };
    assert_eq!(raw.get(get).await.unwrap_err().code(), Code::InvalidArgument);
    let mut hurried = tonic::Request::new(pb::GetRequest {
        key: "k".into(),
        consistency: 0,
        max_staleness_ms: 0,
    });
    hurried.metadata_mut().insert("grpc-timeout", "1n".parse().unwrap());
    let status = raw.get(hurried).await;
    // Such a short deadline may expire before the request reaches the service.
    assert!(
        status.is_ok()
            || matches!(status.unwrap_err().code(), Code::DeadlineExceeded | Code::Cancelled)
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_reflection_are_served() {
    let frontends = Frontends::open().await;
    let channel = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let channel = channel.connect().await.unwrap();
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel.clone());
    for service in ["", "kontiki.kv.v1.Kv", "kontiki.admin.v1.Admin"] {
        let request = tonic_health::pb::HealthCheckRequest { service: service.to_owned() };
        let answer = health.check(request).await.unwrap().into_inner();
        let serving = tonic_health::pb::health_check_response::ServingStatus::Serving;
        assert_eq!(answer.status, i32::from(serving), "{service:?}");
    }
    let mut reflection =
        tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient::new(channel);
    let ask = tonic_reflection::pb::v1::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(
            tonic_reflection::pb::v1::server_reflection_request::MessageRequest::ListServices(
                String::new(),
            ),
        ),
    };
    let mut answers =
        reflection.server_reflection_info(tokio_stream::iter([ask])).await.unwrap().into_inner();
    let answer = format!("{:?}", answers.message().await.unwrap().unwrap());
    for service in ["kontiki.kv.v1.Kv", "kontiki.admin.v1.Admin", "grpc.health.v1.Health"] {
        assert!(answer.contains(service), "{service} is not in {answer}");
    }
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_leader_and_its_members() {
    let frontends = Frontends::open().await;
    let client = client(&frontends);
    let all = client.status_of_all().await;
    let [(_, Ok(status))] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!((status.node_id, status.leader, status.members.len()), (1, 1, 1));
    assert!(status.has_lease);
    let refused = client.remove_member(7).await;
    assert!(matches!(refused, Outcome::Rejected(_)), "{refused:?}");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_is_a_rejection_that_names_the_address() {
    let address = testkit::free_address();
    let options = Options { timeout: Duration::from_secs(2), ..Options::new([address]) };
    let client = Client::new(&options).unwrap();
    let outcome = client.put("k", "v", Expiry::Never).await;
    assert!(matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    assert!(Client::new(&Options::new(["nonsense"])).is_err());
    assert!(Client::new(&Options::new(Vec::<String>::new())).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_beyond_a_limit_is_rejected_and_the_node_goes_on() {
    let frontends = Frontends::open().await;
    let client = client(&frontends);
    let bytes = |count| Bytes::from(vec![b'x'; count]);
    let expected = Expected::Value(bytes(kv_core::limits::VALUE_BYTES_MAX + 1));
    let keys = vec![Bytes::from("k"); kv_core::limits::COMMAND_KEYS_MAX + 1];
    for outcome in [
        client.compare_and_set("k", expected, "v").await.map(drop),
        client.delete(keys).await.map(drop),
        client.put("k", bytes(20 << 20), Expiry::Never).await,
    ] {
        let Outcome::Rejected(failed) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(failed.code, Code::InvalidArgument, "{failed}");
    }
    assert_eq!(client.append("k", "v").await, Outcome::Committed(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_outlasts_the_attempt_timeout_gets_more_time() {
    let frontends = Frontends::open().await;
    let client = Client::new(&Options {
        attempt_timeout: Duration::from_millis(1),
        timeout: testkit::DEADLINE,
        ..Options::new([frontends.grpc.to_string()])
    });
    let (client, value) = (client.unwrap(), vec![b'x'; 2 << 20]);
    assert_eq!(client.append("k", value).await, Outcome::Committed(2 << 20));
    assert_eq!(get(&client, "k").await.map(|it| it.len()), Some(2 << 20));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_stops_reading_after_256_mib() {
    let frontends = Frontends::open().await;
    let put = client(&frontends);
    let put = put.put("large", vec![0; 8 << 20], Expiry::Never).await;
    assert_eq!(put, Outcome::Committed(()));
    let get = operation::Operation::Get(pb::GetRequest {
        key: "large".into(),
        ..pb::GetRequest::default()
    });
    let operation = Some(get);
    let operations = vec![Operation { operation }; 1_000];
    let endpoint = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let raw = KvClient::new(endpoint.connect().await.unwrap());
    let mut raw = raw.max_decoding_message_size(usize::MAX);
    let response = raw.batch(pb::BatchRequest { operations }).await.unwrap();
    let results = response.into_inner().results.into_iter();
    let codes = results.map(|it| match it.result.unwrap() {
        operation_result::Result::Failure(failure) => Code::from(failure.code),
        _ => Code::Ok,
    });
    let expected = [vec![Code::Ok; 32], vec![Code::OutOfRange; 968]].concat();
    assert_eq!(codes.collect::<Vec<_>>(), expected);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_cannot_be_retried_is_not_sent_to_a_frozen_node() {
    let frontends = Frontends::open().await;
    // The kernel accepts its connections, and nothing answers.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [frozen.local_addr().unwrap(), frontends.grpc].map(|it| it.to_string());
    let client = Client::new(&Options::new(addresses)).unwrap();
    assert_eq!(client.transfer_leadership(Some(1)).await, Outcome::Committed(1));
    frontends.close().await;
}
