//! The accounts of a service, in its own store.

use std::time::Duration;

use kv::accounts::{AccountStore, PeopleError};
use kv::store::{Location, Store};
use tempfile::TempDir;

async fn open(dir: &TempDir) -> Store {
    let location = Location::Directory(dir.path().join("data"));
    Store::open(&location).await.unwrap()
}

fn is_signed_out<T: core::fmt::Debug>(result: &Result<T, PeopleError>) -> bool {
    matches!(result, Err(PeopleError::SignedOut))
}

#[tokio::test(flavor = "multi_thread")]
async fn people_sign_in_under_any_spelling_of_their_name() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir).await;
    let people = AccountStore::open(&store, "market").unwrap();
    let made =
        people.create("Jos\u{e9}", "pass word", &["seller", "buyer", "seller"]).await.unwrap();
    assert_eq!((&*made.name, made.roles.join(",")), ("Jos\u{e9}", "buyer,seller".into()));
    let again = people.create("JOSE\u{301}", "x", &[]).await;
    assert!(matches!(again, Err(PeopleError::Taken)), "{again:?}");
    let session = people.sign_in("jos\u{e9}", "pass word").await.unwrap();
    assert_eq!(people.who(&session.access_token).await.unwrap(), made);
    for (name, password) in [("jose", "pass word"), ("Jos\u{e9}", "pass"), ("", "")] {
        let refused = people.sign_in(name, password).await;
        assert!(matches!(refused, Err(PeopleError::Refused)), "{refused:?}");
    }
    // Another kind of account in the same store.
    let players = AccountStore::open(&store, "mud").unwrap();
    assert!(is_signed_out(&players.who(&session.access_token).await));
    assert!(players.find("Jos\u{e9}").await.unwrap().is_none());
    assert!(matches!(AccountStore::open(&store, "a/b"), Err(PeopleError::Kind)));
    // Refresh tokens and access tokens are not interchangeable.
    assert!(is_signed_out(&people.who(&session.refresh_token).await));
    assert!(is_signed_out(&people.refresh(&session.access_token).await));
    store.close().await.unwrap();
    let store = open(&dir).await;
    let people = AccountStore::open(&store, "market").unwrap();
    assert_eq!(people.who(&session.access_token).await.unwrap(), made);
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refresh_token_is_good_once_and_its_thief_ends_the_session() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir).await;
    let people = AccountStore::open(&store, "mud").unwrap();
    people.create("ann", "a", &[]).await.unwrap();
    let first = people.sign_in("ann", "a").await.unwrap();
    let second = people.refresh(&first.refresh_token).await.unwrap();
    // The reply may have been lost, so a retry is accepted.
    let grace = store.list(b"accounts/mud/spent/").await.unwrap();
    let third = people.refresh(&first.refresh_token).await.unwrap();
    // The retry has not renewed the record that allows it.
    assert_eq!(grace.len(), 1);
    assert_eq!(store.list(b"accounts/mud/spent/").await.unwrap(), grace);
    people.who(&third.access_token).await.unwrap();
    assert!(is_signed_out(&people.who(&first.access_token).await));
    // But two refreshes later, its use counts as theft.
    let fourth = people.refresh(&third.refresh_token).await.unwrap();
    assert!(is_signed_out(&people.refresh(&second.refresh_token).await));
    assert!(is_signed_out(&people.refresh(&fourth.refresh_token).await));
    assert!(is_signed_out(&people.who(&fourth.access_token).await));
    let other = people.sign_in("ann", "a").await.unwrap();
    people.sign_out(&other.refresh_token).await.unwrap();
    people.sign_out(&other.refresh_token).await.unwrap();
    people.sign_out("nonsense").await.unwrap();
    assert!(is_signed_out(&people.who(&other.access_token).await));
    store.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_ends_what_was_begun_with_the_old_one() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir).await;
    let people = AccountStore::open(&store, "mud").unwrap();
    let elsewhere = AccountStore::open(&store, "mud").unwrap();
    people.create("ann", "old", &["wizard"]).await.unwrap();
    let session = people.sign_in("ann", "old").await.unwrap();
    elsewhere.who(&session.access_token).await.unwrap();
    let wrong = people.change_password("ann", "odl", "new").await;
    assert!(matches!(wrong, Err(PeopleError::Refused)), "{wrong:?}");
    people.who(&session.access_token).await.unwrap();
    people.change_password("ann", "old", "new").await.unwrap();
    assert!(is_signed_out(&people.who(&session.access_token).await));
    // Another process may cache a token that it has just verified for half a second.
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert!(is_signed_out(&elsewhere.who(&session.access_token).await));
    assert!(is_signed_out(&people.refresh(&session.refresh_token).await));
    let refused = people.sign_in("ann", "old").await;
    assert!(matches!(refused, Err(PeopleError::Refused)), "{refused:?}");
    let session = people.sign_in("ann", "new").await.unwrap();
    let demoted = people.set_roles("Ann", &[]).await.unwrap();
    assert_eq!(people.who(&session.access_token).await.unwrap(), demoted);
    assert!(people.remove("ANN").await.unwrap());
    assert!(is_signed_out(&people.who(&session.access_token).await));
    assert!(!people.remove("ann").await.unwrap());
    // A later account with that name is a different person.
    people.create("ann", "new", &[]).await.unwrap();
    assert!(is_signed_out(&people.refresh(&session.refresh_token).await));
    store.close().await.unwrap();
}
