//! Channels, patterns and shard channels.

use push_core::{Kind, Message, Subscriptions};

#[test]
fn a_message_is_delivered_once_per_subscription_in_its_namespace() {
    let all = [
        (Kind::Pattern, "n*", 1),
        (Kind::Channel, "news", 1),
        (Kind::Channel, "news", 1),
        (Kind::Channel, "n*", 2),
        (Kind::Pattern, "x*", 3),
        (Kind::Shard, "news", 4),
    ];
    let mut subscriptions = Subscriptions::default();
    for (kind, name, id) in all {
        subscriptions.add(kind, name.into(), id, id);
    }
    let receivers = |kind| {
        let message = Message::new(kind, b"news", b"");
        let found = subscriptions.receivers(&message);
        let found = found.map(|(id, pattern)| (*id, pattern.cloned()));
        found.collect::<Vec<_>>()
    };
    assert_eq!(receivers(Kind::Channel), [(1, None), (1, Some("n*".into()))]);
    assert_eq!(receivers(Kind::Shard), [(4, None)]);
    assert_eq!(subscriptions.count(Kind::Channel, b"news"), 1);

    for (kind, name, id) in all {
        subscriptions.remove(kind, name.as_bytes(), id);
    }
    assert_eq!(Kind::ALL.map(|it| subscriptions.names(it).len()), [0; 3]);
}
