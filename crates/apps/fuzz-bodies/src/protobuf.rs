//! Requests to the gRPC frontend.

use std::fmt::Debug;

use kv_proto::admin::v1::{
    AddMemberRequest, PromoteRequest, RemoveMemberRequest, TransferLeadershipRequest,
};
use kv_proto::kv::v1::{
    AppendRequest, BatchRequest, CompareAndSetRequest, DeleteRequest, Fence, GetRequest,
    ListRequest, Once, Operation, PutRequest, compare_and_set_request, operation, put_request,
};
use kv_proto::lock::v1::{AcquireRequest, ReleaseRequest, RenewRequest, release_request::Who};
use prost::Message;

/// The first byte selects the request type, and the rest is the message. If it decodes, it must
/// survive an encoding round trip.
pub(crate) fn run(bytes: &[u8]) {
    let Some((&what, bytes)) = bytes.split_first() else {
        return;
    };
    match what % 14 {
        0 => round_trip::<PutRequest>(bytes),
        1 => round_trip::<GetRequest>(bytes),
        2 => round_trip::<AppendRequest>(bytes),
        3 => round_trip::<DeleteRequest>(bytes),
        4 => round_trip::<CompareAndSetRequest>(bytes),
        5 => round_trip::<ListRequest>(bytes),
        6 => round_trip::<BatchRequest>(bytes),
        7 => round_trip::<AddMemberRequest>(bytes),
        8 => round_trip::<RemoveMemberRequest>(bytes),
        9 => round_trip::<PromoteRequest>(bytes),
        10 => round_trip::<TransferLeadershipRequest>(bytes),
        11 => round_trip::<AcquireRequest>(bytes),
        12 => round_trip::<RenewRequest>(bytes),
        _ => round_trip::<ReleaseRequest>(bytes),
    }
}

fn round_trip<M: Message + Default + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(message) = M::decode(bytes) {
        let written = message.encode_to_vec();
        let again = M::decode(&*written).expect("what was written can be read");
        assert_eq!(message, again, "a request does not round-trip");
    }
}

/// One request of every kind.
pub(crate) fn samples() -> Vec<Vec<u8>> {
    let put = PutRequest {
        key: "key".into(),
        value: "value".into(),
        expiry: Some(put_request::Expiry::ExpireAfterMs(1_000)),
        return_version: true,
        fence: Some(Fence { lock: "job".into(), token: 300 }),
        once: Some(Once { session: "client".into(), sequence: 7, previous_key: "k".into() }),
    };
    let get = GetRequest { key: "key".into(), consistency: 3, max_staleness_ms: 500 };
    let append = AppendRequest { key: "key".into(), value: "more".into(), fence: None, once: None };
    let delete = DeleteRequest { keys: vec!["a".into(), "b".into()], fence: None, once: None };
    let compare_and_set = CompareAndSetRequest {
        key: "key".into(),
        expected: Some(compare_and_set_request::Expected::Version(3)),
        value: "new".into(),
        fence: None,
        once: None,
    };
    let list = ListRequest {
        prefix: "k".into(),
        after: "kea".into(),
        limit: 10,
        keys_only: true,
        consistency: 2,
        max_staleness_ms: 0,
    };
    let operations = [
        operation::Operation::Put(put.clone()),
        operation::Operation::Get(get.clone()),
        operation::Operation::Append(append.clone()),
        operation::Operation::Delete(delete.clone()),
        operation::Operation::CompareAndSet(compare_and_set.clone()),
    ];
    let operations = operations.map(|operation| Operation { operation: Some(operation) });
    let batch = BatchRequest { operations: operations.to_vec() };
    let mut samples = vec![
        encoded(0, &put),
        encoded(1, &get),
        encoded(2, &append),
        encoded(3, &delete),
        encoded(4, &compare_and_set),
        encoded(5, &list),
        encoded(6, &batch),
    ];
    samples.extend(other_samples());
    samples
}

fn other_samples() -> Vec<Vec<u8>> {
    vec![
        encoded(7, &AddMemberRequest { node_id: 4, address: "127.0.0.1:7382".into() }),
        encoded(10, &TransferLeadershipRequest { to: 2 }),
        encoded(
            11,
            &AcquireRequest {
                name: "job".into(),
                owner: "me".into(),
                ttl_ms: 10_000,
                wait_ms: 300,
            },
        ),
        encoded(13, &ReleaseRequest { name: "job".into(), who: Some(Who::Token(300)) }),
    ]
}

/// The write requests, each prefixed with its selector byte for `kv_grpc::fuzz_requests`.
pub(crate) fn write_samples() -> Vec<Vec<u8>> {
    let kinds = [(0, 0), (2, 1), (3, 2), (4, 3), (6, 4)];
    let samples = samples();
    kinds
        .map(|(sample, kind)| {
            let mut bytes: Vec<u8> = samples[sample].clone();
            bytes[0] = kind;
            bytes
        })
        .to_vec()
}

fn encoded(what: u8, message: &impl Message) -> Vec<u8> {
    let mut bytes = vec![what];
    bytes.extend_from_slice(&message.encode_to_vec());
    bytes
}
