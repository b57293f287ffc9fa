//! Operations on one replica: sets, accounts, and causally ordered writes.

use std::sync::Arc;

use bytes::Bytes;
use geo_core::{
    AHEAD_MAX_MS, AccountError, Applied, Balance, Change, Down, Entry, Identity, Incarnation, Key,
    Origin, Replica, Session, Space, Stamp, Time, Vector, member, set_of,
};

const NOW: u64 = 1_800_000_000_000;

/// A replica that has received its region's first update.
fn replica(region: &str, number: u64, confirmed: bool) -> Replica {
    let origin = Origin::new(Incarnation::new(number), 1);
    let mut replica = Replica::new(Identity::new(region, origin, number, 0));
    assert!(!replica.is_ready());
    replica.take(Down {
        start: 1,
        number: 1,
        changes: Vec::new(),
        drops: Vec::new(),
        known: Some(Arc::default()),
        correction_ms: 0,
        confirmed,
    });
    while replica.merge(10, |_, _| {}) {}
    assert!(replica.is_ready());
    replica
}

fn value(name: &str) -> Key {
    let name = name.to_owned().into();
    let space = Space::Value;
    Key { space, name }
}

#[test]
fn a_set_lists_its_members_in_order() {
    let mut one = replica("eu", 1, true);
    for (set, name) in [("s", "b"), ("s", "a"), ("s", "c"), ("sa", "x")] {
        let key = member(set.as_bytes(), name.as_bytes());
        let (set, name) = (set.to_owned().into(), name.to_owned().into());
        assert_eq!(set_of(&key.name), Some((set, name)));
        let change = one.write(NOW, key, Some(Bytes::new()), Time::ZERO);
        one.commit(change);
    }
    let gone = one.write(NOW, member(b"s", b"b"), None, Time::ZERO);
    one.commit(gone);
    let names = |after: Option<&[u8]>| -> Vec<Bytes> {
        let members = one.member_rows(b"s", after);
        members.map(|(name, _)| Bytes::copy_from_slice(name)).collect()
    };
    assert_eq!(names(None), ["a", "c"]);
    assert_eq!(names(Some(b"a")), ["c"]);
    assert_eq!(names(Some(b"c")), [""; 0]);
}

fn balance(total: u64, here: u64) -> Balance {
    Balance { total, here }
}

#[test]
fn coins_are_spent_where_they_are() {
    let (mut eu, mut us) = (replica("eu", 1, true), replica("us", 2, true));
    let earned = eu.earn(NOW, b"ann", 10).unwrap();
    assert_eq!(eu.balance(b"ann"), balance(10, 10), "at once");
    us.commit(earned.clone());
    eu.commit(earned);
    assert_eq!(us.balance(b"ann"), balance(10, 0));
    assert_eq!(us.spend(NOW, b"ann", 11), Err(AccountError::TooLittle(10)));
    assert_eq!(us.spend(NOW, b"ann", 10), Err(AccountError::Elsewhere(0)));
    let wish = us.wish(NOW, b"ann", 4);
    eu.commit(wish.clone());
    let given = eu.grant(NOW, &wish.key.name).unwrap();
    assert_eq!(eu.grant(NOW, &wish.key.name), None, "once");
    assert_eq!(eu.balance(b"ann"), balance(10, 6));
    us.commit(given);
    assert_eq!(us.balance(b"ann"), balance(10, 4));
    assert_eq!(us.spend(NOW, b"ann", 5), Err(AccountError::Elsewhere(4)));
    let spent = us.spend(NOW, b"ann", 4).unwrap();
    assert_eq!(us.balance(b"ann"), balance(6, 0));
    eu.commit(spent);
    assert_eq!(eu.balance(b"ann"), balance(6, 6));
    assert_eq!(eu.spend(NOW, b"ann", 7), Err(AccountError::TooLittle(6)));
    eu.spend(NOW, b"ann", 6).unwrap();
    assert_eq!(eu.balance(b"ann"), balance(0, 0));
}

#[test]
fn regions_grant_in_proportion_to_their_shares_rounded_up() {
    for (missing, from_eu, from_ap) in [(9, 3, 6), (10, 4, 7), (1, 1, 1), (90, 10, 20)] {
        let mut eu = replica("eu", 1, true);
        let mut ap = replica("ap", 2, true);
        let mut us = replica("us", 3, true);
        let changes = [
            eu.earn(NOW, b"ann", 10).unwrap(),
            ap.earn(NOW, b"ann", 20).unwrap(),
            us.wish(NOW, b"ann", missing),
        ];
        for change in &changes {
            for one in [&mut eu, &mut ap, &mut us] {
                one.commit(change.clone());
            }
        }
        let wish = &changes[2].key.name;
        assert_eq!(us.grant(NOW, wish), None, "its own");
        let gifts = [eu.grant(NOW, wish).unwrap(), ap.grant(NOW, wish).unwrap()];
        assert_eq!(eu.balance(b"ann"), balance(30, 10 - from_eu), "{missing}");
        assert_eq!(ap.balance(b"ann"), balance(30, 20 - from_ap), "{missing}");
        for gift in gifts {
            us.commit(gift);
        }
        assert_eq!(us.balance(b"ann"), balance(30, from_eu + from_ap));
    }
}

#[test]
fn concurrent_requests_add_up_and_a_repeated_one_is_granted_in_full() {
    let (mut eu, mut us) = (replica("eu", 1, true), replica("us", 2, true));
    let unreachable = replica("ap", 3, true).earn(NOW, b"ann", 9_000).unwrap();
    let earned = eu.earn(NOW, b"ann", 1_000).unwrap();
    eu.commit(unreachable);
    eu.commit(earned);
    for (at_ms, payments, left) in [(NOW, 20, 980), (NOW + 1_000, 18, 800)] {
        let mut wishes: Vec<_> = (0..payments).map(|_| us.wish(at_ms, b"ann", 10)).collect();
        let wish = wishes.pop().unwrap();
        eu.commit(wish.clone());
        eu.grant(at_ms, &wish.key.name).unwrap();
        assert_eq!(eu.balance(b"ann"), balance(10_000, left));
    }
}

#[test]
fn a_region_without_a_share_grants_nothing() {
    let (mut eu, mut us) = (replica("eu", 1, true), replica("us", 2, true));
    let wish = us.wish(NOW, b"ann", 4);
    eu.commit(wish.clone());
    assert_eq!(eu.grant(NOW, &wish.key.name), None);
    let mut ap = replica("ap", 3, true);
    let elsewhere = ap.earn(NOW, b"ann", 5).unwrap();
    eu.commit(elsewhere);
    assert_eq!(eu.grant(NOW, &wish.key.name), None, "another one can");
    // Once `eu` has coins, it grants some.
    let earned = eu.earn(NOW, b"ann", 1).unwrap();
    eu.commit(earned);
    assert!(eu.grant(NOW, &wish.key.name).is_some());
    assert_eq!(eu.balance(b"ann"), balance(6, 0));
}

#[test]
fn an_account_holds_64_bits() {
    let mut eu = replica("eu", 1, true);
    eu.earn(NOW, b"ann", 1).unwrap();
    assert_eq!(eu.can_earn(b"ann", u64::MAX), Err(AccountError::Overflow));
    assert_eq!(eu.earn(NOW, b"ann", u64::MAX), Err(AccountError::Overflow));
    assert_eq!(eu.can_earn(b"ann", u64::MAX - 1), Ok(()));
    eu.earn(NOW, b"ann", u64::MAX - 1).unwrap();
    assert_eq!(eu.balance(b"ann"), balance(u64::MAX, u64::MAX));
    eu.spend(NOW, b"ann", 5).unwrap();
    // The balance would fit, but the lifetime earnings would overflow.
    assert_eq!(eu.can_earn(b"ann", 1), Err(AccountError::Overflow));
    assert_eq!(eu.earn(NOW, b"ann", 1), Err(AccountError::Overflow));
}

#[test]
fn a_region_that_may_be_an_old_copy_takes_deposits_but_does_not_spend() {
    let mut eu = replica("eu", 1, false);
    assert_eq!(eu.can_earn(b"ann", 1), Ok(()));
    eu.earn(NOW, b"ann", 1).unwrap();
    assert_eq!(eu.spend(NOW, b"ann", 0), Err(AccountError::Unconfirmed));
}

#[test]
fn a_write_comes_after_all_that_its_client_has_seen() {
    let mut eu = replica("eu", 1, true);
    let first = eu.write(NOW, value("k"), Some("a".into()), Time::ZERO);
    assert_eq!(first.entry.stamp.time, Time::of_millis(NOW));
    assert_eq!(first.entry.seen, Time::ZERO);
    eu.commit(first.clone());
    let second = eu.write(NOW - 5, value("k"), None, Time::ZERO);
    assert_eq!(second.entry.seen, first.entry.stamp.time);
    assert!(second.entry.stamp.time > first.entry.stamp.time);
    // A timestamp up to exactly ten seconds ahead is accepted.
    let limit = Time::of_millis(NOW + AHEAD_MAX_MS);
    assert!(eu.can_follow(NOW, limit) && !eu.can_follow(NOW, limit.next()));
    let far = eu.write(NOW, value("x"), None, limit.next());
    assert!(far.entry.stamp.time < limit);
    let near = eu.write(NOW, value("x"), None, limit);
    assert_eq!((near.entry.seen, near.entry.stamp.time), (limit, limit.next()));
}

#[test]
fn a_session_continues_at_a_replica_that_covers_it() {
    let mut eu = replica("eu", 1, true);
    let write = eu.write(NOW, value("k"), Some("a".into()), Time::ZERO);
    let seen = |origin, time| Session { seen: [(origin, time)].into_iter().collect() };
    let Stamp { time, origin } = write.entry.stamp;
    assert!(eu.covers(&seen(origin, time)) && !eu.covers(&seen(origin, time.next())));
    let other = Origin::new(Incarnation::new(9), 1);
    assert!(!eu.covers(&seen(other, time)));
    let known: Vector = [(other, time)].into_iter().collect();
    let entry = Entry { stamp: Stamp { time, origin: other }, ..write.entry.clone() };
    eu.take(Down {
        start: 1,
        number: 2,
        changes: vec![Change::new(value("k"), entry)],
        drops: Vec::new(),
        known: Some(Arc::new(known)),
        correction_ms: -7,
        confirmed: true,
    });
    let mut taken = Vec::new();
    assert!(eu.merge(1, |key, _| taken.push(key.clone())), "one at a time");
    assert!(!eu.covers(&seen(other, time)) && eu.taken() == 1);
    assert!(!eu.merge(1, |_, _| {}));
    assert!(eu.covers(&seen(other, time)) && eu.taken() == 2);
    assert!(!eu.covers(&seen(other, time.next())));
    assert_eq!((taken, eu.reference_ms(NOW)), (vec![value("k")], NOW - 7));
    // The remote write is newer, so the local one loses.
    assert!(matches!(eu.commit(write), Applied::Lost(_)));
    assert_eq!(eu.get(b"k").unwrap().stamp.origin, other);
}

#[test]
fn a_replica_reports_its_low_water_mark() {
    let mut eu = replica("eu", 1, true);
    let writes = [0, 5, 9].map(|ms| eu.write(NOW + ms, value("k"), None, Time::ZERO));
    assert_eq!(eu.clear(), Time::of_millis(NOW + 9));
    assert_eq!(eu.clear_before([]), eu.clear());
    for (at, write) in writes.iter().enumerate() {
        let before = write.entry.stamp.time.raw() - 1;
        assert_eq!(eu.clear_before(&writes[at..]), Time::from_raw(before));
    }
}

#[test]
fn marks_of_writes_can_be_read() {
    let stamp =
        Stamp { time: Time::of_millis(5).next(), origin: Origin::new(Incarnation::new(0xab), 3) };
    assert_eq!(format!("{stamp:?}"), "5.1@ab/3");
    assert_eq!((stamp.time.millis(), stamp.origin.life().raw()), (5, 0xab));
    assert_eq!(Incarnation::new(u64::MAX).raw(), (1 << 48) - 1);
}
