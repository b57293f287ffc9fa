//! The protocol between nodes.

use bytes::BytesMut;
use push_core::wire::{Request, Response, Update};
use push_core::{Kind, Message, Ticket, Waiter, Wanted};
use stdx::{NodeId, Prng};

fn requests() -> Vec<Request> {
    let ticket = Ticket { stamp: 7, node: NodeId::new(2) };
    let group = Wanted::Group("g".into());
    let joins = [Wanted::List, Wanted::SortedSet, group, Wanted::Entries]
        .map(|wanted| Request::Join(Waiter { ticket, wanted, keys: vec!["a".into(), "".into()] }));
    let messages = [Kind::Channel, Kind::Shard].map(|kind| Message::new(kind, b"c", b"text"));
    let others = [
        Request::Publish(messages.into()),
        Request::Names(Kind::Pattern, "*".into()),
        Request::Receivers(Kind::Channel, "a".into()),
        Request::Count(Kind::Shard, vec!["a".into(), "b".into()]),
        Request::Leave(ticket),
        Request::Wake(ticket),
        Request::Ping,
        Request::Sync,
        Request::Clients("CLIENT LIST\r\n".into()),
        Request::Sizes(32),
        Request::Inspect(7),
        Request::Flushed("{}".into()),
        Request::Diagnose,
        Request::Expiring(stdx::GroupId::new(2), (9, "key".into())),
        Request::Usage(vec![1, u64::MAX]),
        Request::Pressure([1, 2, 3, 4]),
        Request::Update(Update {
            view: 1,
            version: 2,
            is_first: true,
            is_last: false,
            changes: vec![((Kind::Pattern, "a*".into()), true), ((Kind::Shard, "".into()), false)],
        }),
        Request::Lookup(1, vec![(Kind::Channel, "a".into()), (Kind::Shard, "b".into())]),
        Request::Reload,
        Request::Rivals(3, Waiter { ticket, wanted: Wanted::List, keys: vec!["a".into()] }),
        Request::Measure,
        Request::Report,
        Request::Invite { round: 5, key: "a".into(), stamps: vec![7, 9] },
        Request::Popped(5, vec![(7, "reply".into()), (9, "".into())]),
    ];
    joins.into_iter().chain(others).collect()
}

fn encoded(request: &Request) -> BytesMut {
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes);
    bytes
}

#[test]
fn requests_survive_the_wire_and_damaged_ones_are_refused_or_exact() {
    let mut prng = Prng::from_seed(2);
    for request in requests() {
        assert_eq!(Request::decode(&encoded(&request)).as_ref(), Some(&request));
        for _ in 0..2_000 {
            let mut bytes = encoded(&request);
            let at = prng.index(bytes.len());
            bytes[at] ^= 1 << prng.below(8);
            bytes.truncate(prng.index(bytes.len() * 2));
            assert!(Request::decode(&bytes).is_none_or(|it| encoded(&it) == bytes));
        }
    }
}

#[test]
fn a_response_survives_the_wire_and_cannot_claim_more_than_it_has() {
    let response = Response { counts: vec![0, u64::MAX], names: vec!["a".into()] };
    let mut bytes = BytesMut::new();
    response.encode(&mut bytes);
    assert_eq!(Response::decode(&bytes), Some(response));
    assert_eq!(Response::decode(&[0xff; 12]), None);
}
