//! The client: one request per call, sent to the actor that the router picks, many concurrently.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use geo::{Always, Client, Router};
use tokio::time::Instant;
use tonic::Code;

use crate::regions::{Region, everything};
use crate::relay::Relay;

/// Routes round-robin.
struct Round {
    addresses: Vec<String>,
    next: AtomicUsize,
}

impl Router for Round {
    fn next_address(&self) -> String {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        self.addresses[next % self.addresses.len()].clone()
    }
}

#[tokio::test]
async fn client_get() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    assert_eq!(client.get("k").await.unwrap(), None);
    client.put("k", "").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().as_deref(), Some(&b""[..]));
}

#[tokio::test]
async fn client_list() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    for key in ["b2", "a", "b1", "c"] {
        client.put(key, "v").await.unwrap();
    }
    let (entries, more) = client.list("b", bytes::Bytes::new()).await.unwrap();
    let keys: Vec<_> = entries.iter().map(|(key, _)| &key[..]).collect();
    assert_eq!((keys, more), (vec![&b"b1"[..], b"b2"], false));
}

#[tokio::test]
async fn client_put() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    client.put("k", "1").await.unwrap();
    client.put("k", "2").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().as_deref(), Some(&b"2"[..]));
    client.delete("k").await.unwrap();
    assert_eq!(client.get("k").await.unwrap(), None);
    let large = client.put("k", vec![0; (1 << 20) + 1]).await.unwrap_err();
    assert_eq!(large.code(), Code::InvalidArgument);
    assert!(large.message().contains("1048576"), "{large}");
}

#[tokio::test]
async fn client_balance() {
    let mut regions = Vec::new();
    for name in ["a", "b", "c"] {
        regions.push(Region::start(name, 1, &[]).await);
    }
    let addresses = regions.iter().map(|region| region.server.actors()[0].to_string());
    let client = Client::new(Round { addresses: addresses.collect(), next: AtomicUsize::new(0) });
    for number in 0..9 {
        client.put(format!("k{number}"), "v").await.unwrap();
    }
    for region in &regions {
        assert_eq!(everything(&region.client(0)).await.len(), 3);
    }
}

#[tokio::test]
async fn client_sequential() {
    let region = Region::start("a", 1, &[]).await;
    let client = region.client(0);
    for number in 0..100 {
        client.put("k", number.to_string()).await.unwrap();
        let value = client.get("k").await.unwrap().unwrap();
        assert_eq!(&value[..], number.to_string().as_bytes());
    }
}

#[tokio::test]
async fn client_concurrent() {
    testkit::clock::go_virtual();
    let region = Region::start("a", 1, &[]).await;
    // Each call takes two seconds.
    let relay = Relay::start(&region.server.actors()[0], Duration::from_secs(1));
    let client = Client::new(Always::new(&relay.address()));
    let start = Instant::now();
    let (one, two, three) =
        tokio::join!(client.put("1", "v"), client.put("2", "v"), client.put("3", "v"));
    one.and(two).and(three).unwrap();
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

#[tokio::test]
async fn errors_of_the_network_are_the_callers() {
    // No process listens on port 1 of this machine.
    let client = Client::new(Always::new("127.0.0.1:1"));
    assert_eq!(client.get("k").await.unwrap_err().code(), Code::Unavailable);
    assert!(Client::new(Always::new("no address")).get("k").await.is_err());
}
