//! Request batching (`Batcher`), one action at a time.

use std::sync::mpsc::{Receiver, sync_channel};

use market_core::goods::Item;
use market_core::{Action, Batcher, Entity as _, Moment, Refusal, Transaction, member, request};

use crate::database::{Database, Market, goods, party};

const NOW: Moment = Moment::from_millis(1_766_000_000_000);

/// Requests a new account.
fn ask(desk: &mut Batcher) -> Receiver<Result<u64, Refusal>> {
    let (sender, receiver) = sync_channel(1);
    let answer = move |answer| sender.send(answer).unwrap();
    desk.push(request(|txn| member::join(txn, "anna"), answer));
    receiver
}

/// Submits `count` requests that read `each` items, with no overlap.
fn ask_for_items(desk: &mut Batcher, count: u64, each: u64) {
    for number in 0..count {
        let rule = move |txn: &mut Transaction<'_>| {
            let items = 1_000 * number..1_000 * number + each;
            txn.need(items.clone().map(|id| Item::key(&id)))?;
            for id in items {
                assert_eq!(txn.get::<Item>(&id)?, None);
            }
            Ok(())
        };
        desk.push(request(rule, |answer| assert_eq!(answer, Ok(()))));
    }
}

#[test]
fn trouble_is_told_unless_a_transaction_may_have_been_executed() {
    let trouble = Refusal::State("no database".into());
    let mut database = Database::default();
    let mut desk = Batcher::new("one");
    let (one, other) = (ask(&mut desk), ask(&mut desk));
    assert_eq!(desk.waiting(), 2);
    assert!(matches!(desk.next(NOW), Some(Action::Load(_))));
    assert_eq!(desk.waiting(), 0);
    assert!(desk.on_trouble(&trouble));
    assert_eq!(one.recv().unwrap(), Err(trouble.clone()));
    assert_eq!(other.recv().unwrap(), Err(trouble.clone()));

    let third = ask(&mut desk);
    let Some(Action::Load(keys)) = desk.next(NOW) else {
        panic!("it has to see who has the name");
    };
    assert!(desk.on_loaded(database.load(&keys)).is_none());
    assert!(matches!(desk.next(NOW), Some(Action::Commit(_))));
    let Some(Action::Load(keys)) = desk.on_unknown() else {
        panic!("it has to see what became of it");
    };
    assert_eq!(keys, [desk.marker().clone()]);
    assert!(!desk.on_trouble(&trouble));
    assert!(third.try_recv().is_err());
    // The lost transaction was not executed, and this commit fences it off.
    let Some(Action::Commit(commit)) = desk.on_loaded(database.load(&keys)) else {
        panic!("it has to pass it over");
    };
    desk.on_written(&database.commit(&commit).unwrap());
    while let Some(action) = desk.next(NOW) {
        match action {
            Action::Load(keys) => assert!(desk.on_loaded(database.load(&keys)).is_none()),
            Action::Commit(commit) => desk.on_written(&database.commit(&commit).unwrap()),
        }
    }
    assert_eq!(third.recv().unwrap(), Ok(1));
}

#[test]
fn a_round_has_a_bounded_number_of_requests_and_records() {
    let mut desk = Batcher::new("one");
    ask_for_items(&mut desk, 701, 1);
    let Some(Action::Load(keys)) = desk.next(NOW) else {
        panic!("it has no records yet");
    };
    assert_eq!((keys.len(), desk.waiting()), (700, 1));

    // The batch ends with the request that exceeds 4,000 records.
    let mut desk = Batcher::new("two");
    ask_for_items(&mut desk, 100, 100);
    let Some(Action::Load(keys)) = desk.next(NOW) else {
        panic!("it has no records yet");
    };
    assert_eq!((keys.len(), desk.waiting()), (4_100, 59));
    // Cached records count towards the limit too.
    desk.on_loaded(Database::default().load(&keys));
    let Some(Action::Commit(commit)) = desk.next(NOW) else {
        panic!("it has all records");
    };
    assert_eq!((commit.compare.len(), desk.waiting()), (4_100, 59));
}

#[test]
fn a_batch_of_sold_out_items_takes_no_round_trip_for_each() {
    let mut market = Market::new();
    let ask = |number| {
        let (seller, goods) = (party(1), goods(&format!("Mug {number}"), 0, 1_000));
        market.ask(move |txn| market_core::goods::announce(txn, &seller, &goods))
    };
    let answers: Vec<_> = (0..50).map(ask).collect();
    market.settle();
    let ids = answers.iter().map(|it| it.recv().unwrap().unwrap());
    assert!(ids.eq(1..=50));
    assert!(market.loads < 10, "{}", market.loads);
    market.assert_sound();
}
