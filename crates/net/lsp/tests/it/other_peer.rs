//! Interoperability with an independent implementation, with the CMU 15-440 defaults and with ours.

use std::net::UdpSocket;
use std::time::Duration;

use bytes::Bytes;
use lsp::{Client, Config, Protocol, ReadError, Server};

use crate::tiny::{ACK, CACK, CONNECT, DATA, Tiny};
use crate::{any_port, number, original, quick, within};

fn tiny() -> Tiny {
    Tiny::new(UdpSocket::bind(any_port()).unwrap())
}

/// A student's client: connects, sends and waits for the echo, one message at a time.
fn chat(peer: &Tiny, server: std::net::SocketAddr, messages: u64) {
    const ISN: u64 = 200;
    let id = peer.connect(server, ISN);
    for i in 1..=messages {
        let text = format!("message {i}");
        peer.send_data(server, id, ISN + i, text.as_bytes());
        let (mut acked, mut echoed) = (false, false);
        while !acked || !echoed {
            let received = peer.hear_message();
            assert_eq!((received.from, received.id), (server, id));
            match received.kind {
                ACK if received.seq == ISN + i => acked = true,
                CACK if received.seq >= ISN + i => acked = true,
                DATA if received.seq == ISN + i => {
                    assert_eq!(received.payload, text.as_bytes());
                    peer.send(server, ACK, id, received.seq);
                    echoed = true;
                }
                // An earlier Ack, or a retransmission that crossed its Ack.
                ACK | CACK => {}
                _ => peer.send(server, ACK, id, received.seq),
            }
        }
    }
}

async fn echo(server: Server) {
    while let Ok((id, message)) = server.read().await {
        match message {
            Ok(message) => server.write(id, message).await.unwrap(),
            Err(_) => return,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_client_talks_to_our_server() {
    within(async {
        for config in [original(), quick(), Config::original(), Config::default()] {
            let server = Server::bind(any_port(), config).await.unwrap();
            let address = server.local_addr();
            let echo = tokio::spawn(echo(server));
            let chat = tokio::task::spawn_blocking(move || chat(&tiny(), address, 50));
            chat.await.unwrap();
            echo.abort();
        }
    })
    .await;
}

/// A student's server for one client, which ignores the first copy of everything.
fn deaf_at_first(peer: &Tiny, messages: usize) -> Vec<Vec<u8>> {
    let mut seen = std::collections::BTreeMap::new();
    let mut delivered = std::collections::BTreeMap::new();
    while delivered.len() < messages {
        let received = peer.hear_message();
        let copies = seen.entry((received.kind, received.seq)).or_insert(0);
        *copies += 1;
        if *copies < 2 {
            continue;
        }
        match received.kind {
            CONNECT => {
                let sent = r#"{"Type":0,"ConnID":0,"SeqNum":"#;
                assert!(received.text.starts_with(sent), "{}", received.text);
                let rest = r#","Size":0,"Checksum":0,"Payload":null}"#;
                assert!(received.text.ends_with(rest), "{}", received.text);
                peer.send(received.from, ACK, 1, received.seq);
            }
            DATA => {
                peer.send(received.from, ACK, 1, received.seq);
                delivered.insert(received.seq, received.payload);
            }
            _ => {}
        }
    }
    delivered.into_values().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_client_repeats_itself_to_a_foreign_server() {
    within(async {
        for config in [original(), quick()] {
            let peer = tiny();
            let address = peer.local();
            let server = tokio::task::spawn_blocking(move || deaf_at_first(&peer, 5));
            let client = Client::connect(address, config).await.unwrap();
            assert_eq!(client.conn_id().get(), 1);
            for i in 0..5 {
                client.write(number(i)).await.unwrap();
            }
            let delivered = server.await.unwrap();
            let expected: Vec<Bytes> = (0..5).map(number).collect();
            assert_eq!(delivered, expected);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_keep_an_idle_foreign_client() {
    within(async {
        let server = Server::bind(any_port(), original()).await.unwrap();
        let address = server.local_addr();
        let beats = tokio::task::spawn_blocking(move || {
            let peer = tiny();
            let id = peer.connect(address, 1);
            // Twice as many heartbeats as the epoch limit, each answered.
            for _ in 0..2 * crate::EPOCH_LIMIT {
                let received = peer.hear();
                assert_eq!((received.kind, received.id, received.seq), (ACK, id, 0));
                peer.send(address, ACK, id, 0);
            }
            peer.send_data(address, id, 2, b"still here");
        });
        let (_, message) = server.read().await.unwrap();
        assert_eq!(message.unwrap(), "still here");
        beats.await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_clients_gap_is_filled_before_anything_is_read() {
    within(async {
        let server = Server::bind(any_port(), quick()).await.unwrap();
        let address = server.local_addr();
        let peer = tiny();
        let id = peer.connect(address, 10);
        for seq in [13, 12, 12, 11, 13] {
            peer.send_data(address, id, seq, &[u8::try_from(seq).unwrap()]);
        }
        for seq in [11, 12, 13] {
            assert_eq!(server.read().await.unwrap().1.unwrap(), vec![seq]);
        }
    })
    .await;
}

/// A slow, serial echo server for one client, without cumulative Acks. Returns how often it
/// received each message.
fn slow_echo(peer: &Tiny, messages: u64, takes: Duration) -> Vec<u32> {
    let mut copies = std::collections::BTreeMap::new();
    let mut acked = 0;
    let mut isn = 0;
    while acked < messages {
        let received = peer.hear_message();
        std::thread::sleep(takes);
        match received.kind {
            CONNECT => {
                isn = received.seq;
                peer.send(received.from, ACK, 1, isn);
            }
            DATA => {
                peer.send(received.from, ACK, 1, received.seq);
                let count = copies.entry(received.seq).or_insert(0);
                *count += 1;
                if *count == 1 {
                    peer.send_data(received.from, 1, received.seq, &received.payload);
                }
            }
            ACK if received.seq == isn + acked + 1 => acked += 1,
            _ => {}
        }
    }
    copies.into_values().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_server_hears_each_message_once_and_plain_acks() {
    within(async {
        let peer = tiny();
        let address = peer.local();
        let takes = Duration::from_millis(10);
        let server = tokio::task::spawn_blocking(move || slow_echo(&peer, 20, takes));
        let client = Client::connect(address, Config::default()).await.unwrap();
        for i in 0..20 {
            client.write(number(i)).await.unwrap();
            assert_eq!(client.read().await.unwrap(), number(i));
        }
        let copies = server.await.unwrap();
        assert_eq!(copies.len(), 20);
        // A busy machine may add a pause or two of its own.
        let repeated = copies.iter().filter(|count| **count > 1).count();
        assert!(repeated <= 3, "{copies:?}");
    })
    .await;
}

/// A pre-2021 server: it answers a Connect without its sequence number, and sends Data without a
/// checksum. As a 2014 server, it also rejects Data that lacks its own kind of hash.
fn old_echo(peer: &Tiny, understands: bool) {
    let mut clients = std::collections::BTreeMap::new();
    loop {
        let received = peer.hear_as_old_server();
        let next = clients.len() as u64 + 1;
        let id = *clients.entry(received.from).or_insert(next);
        match received.kind {
            CONNECT => peer.send(received.from, ACK, id, 0),
            DATA if received.payload == b"end" => return,
            DATA if understands => {
                peer.send(received.from, ACK, id, received.seq);
                peer.send_bare(received.from, id, received.seq, &received.payload);
            }
            DATA => peer.send(received.from, ACK, id, 0),
            CACK => panic!("it knows no cumulative Ack: {}", received.text),
            _ => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_of_the_years_before_2021_is_talked_to() {
    within(async {
        for protocol in [Protocol::V1, Protocol::Auto] {
            let peer = tiny();
            let address = peer.local();
            let server = tokio::task::spawn_blocking(move || old_echo(&peer, true));
            let mut config = Config::default();
            config.core.protocol = protocol;
            let client = Client::connect(address, config).await.unwrap();
            for i in 0..20 {
                client.write(number(i)).await.unwrap();
            }
            for i in 0..20 {
                assert_eq!(client.read().await.unwrap(), number(i));
            }
            client.write(Bytes::from_static(b"end")).await.unwrap();
            server.await.unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_understands_nothing_is_given_up_with_the_reason() {
    within(async {
        let peer = tiny();
        let address = peer.local();
        let server = tokio::task::spawn_blocking(move || old_echo(&peer, false));
        let client = Client::connect(address, quick()).await.unwrap();
        client.write(number(1)).await.unwrap();
        let end = client.read().await;
        assert!(matches!(end, Err(ReadError::Misunderstood)), "{end:?}");
        let last = tiny();
        last.send_data(address, 1, 1, b"end");
        server.await.unwrap();
    })
    .await;
}

/// A name may resolve to several addresses, and the server listens on one of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_found_at_any_of_its_addresses() {
    within(async {
        let server = Server::bind(any_port(), quick()).await.unwrap();
        let silent = tiny();
        let mut config = quick();
        config.alternatives = vec![silent.local(), server.local_addr()];
        let client = Client::connect(silent.local(), config).await.unwrap();
        assert_eq!(client.remote_addr(), server.local_addr());
        client.write(number(7)).await.unwrap();
        assert_eq!(server.read().await.unwrap().1.unwrap(), number(7));
    })
    .await;
}
