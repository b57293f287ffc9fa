//! Messages between nodes arrive in order and exactly once, and never block the sender.

use std::time::Duration;

use actors::remote::proto::remote_client::RemoteClient;
use actors::remote::{Node, RemoteError, Wire};
use actors::{Mailbox, mailbox};
use bytes::Bytes;
use listen::{Reach, bind};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::transport::Server;

use crate::relay::Relay;

/// One-way latency, as in the original.
const LATENCY: Duration = Duration::from_millis(200);
/// The original's delivery deadline.
const LIMIT: Duration = Duration::from_millis(800);

#[derive(Debug, Eq, PartialEq)]
struct Number(u64);

impl Wire for Number {
    fn encode(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    fn decode(bytes: Bytes) -> Result<Self, String> {
        let bytes = <[u8; 8]>::try_from(&bytes[..]).map_err(|_| "not 8 bytes".to_owned())?;
        Ok(Self(u64::from_le_bytes(bytes)))
    }
}

/// A message of this many bytes.
struct Large(usize);

impl Wire for Large {
    fn encode(&self) -> Bytes {
        vec![0; self.0].into()
    }

    fn decode(bytes: Bytes) -> Result<Self, String> {
        Ok(Self(bytes.len()))
    }
}

struct Receiver {
    numbers: Mailbox<Number>,
    address: String,
    task: JoinHandle<()>,
}

impl Receiver {
    fn start(address: &str, room: usize) -> Self {
        let node = Node::new(2);
        let (reference, numbers) = mailbox("numbers", room);
        node.publish("numbers", &reference);
        let socket = bind(address, Reach::ThisMachine).unwrap();
        let address = socket.local_addr().to_string();
        let task = tokio::spawn(async move {
            let server = Server::builder().add_service(node.service());
            server.serve_with_incoming(socket.listener().unwrap()).await.unwrap();
        });
        Self { numbers, address, task }
    }

    async fn expect(&mut self, numbers: impl Iterator<Item = u64>) {
        for number in numbers {
            assert_eq!(self.numbers.pop().await, Some(Number(number)));
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn arrive(count: u64) {
    testkit::clock::go_virtual();
    let mut receiver = Receiver::start("127.0.0.1:0", 100);
    let relay = Relay::start(&receiver.address, LATENCY);
    let node = Node::new(1);
    let remote = node.remote(&relay.address(), "numbers").unwrap();
    for number in 0..count {
        remote.tell(&Number(number)).unwrap();
    }
    timeout(LIMIT, receiver.expect(0..count)).await.unwrap();
}

#[tokio::test]
async fn remote_tell_basic() {
    arrive(1).await;
}

#[tokio::test]
async fn remote_tell_order() {
    arrive(5).await;
}

#[tokio::test]
async fn remote_tell_no_block() {
    testkit::clock::go_virtual();
    let mut receiver = Receiver::start("127.0.0.1:0", 100);
    let relay = Relay::start(&receiver.address, LATENCY);
    let node = Node::new(1);
    let remote = node.remote(&relay.address(), "numbers").unwrap();
    let telling = async {
        for number in 0..5 {
            remote.tell(&Number(number)).unwrap();
            // Gives the link time to send each message on its own.
            sleep(LATENCY / 10).await;
        }
        assert_eq!(remote.waiting(), 5, "all were sent before any was acknowledged");
    };
    // Waiting for each acknowledgement would take five round trips, 2 s.
    let both = async { tokio::join!(telling, receiver.expect(0..5)) };
    timeout(LIMIT, both).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_connections_lose_and_repeat_nothing() {
    const COUNT: u64 = 200_000;
    let mut receiver = Receiver::start("127.0.0.1:0", 1_000);
    let relay = Relay::start(&receiver.address, Duration::from_millis(2));
    let node = Node::new(1);
    let remote = node.remote(&relay.address(), "numbers").unwrap();
    let sending = tokio::spawn(async move {
        for number in 0..COUNT {
            while remote.tell(&Number(number)) == Err(RemoteError::Full) {
                sleep(Duration::from_millis(1)).await;
            }
            if number % 20_000 == 0 {
                sleep(Duration::from_millis(10)).await;
                relay.cut();
            }
        }
        relay
    });
    timeout(Duration::from_secs(60), receiver.expect(0..COUNT)).await.unwrap();
    let _relay = sending.await.unwrap();
    sleep(Duration::from_millis(50)).await;
    assert!(timeout(Duration::from_millis(50), receiver.numbers.pop()).await.is_err());
}

#[tokio::test]
async fn a_node_that_comes_late_gets_everything() {
    let address = testkit::free_address();
    let node = Node::new(1);
    let remote = node.remote(&address, "numbers").unwrap();
    for number in 0..10 {
        remote.tell(&Number(number)).unwrap();
    }
    sleep(Duration::from_millis(100)).await;
    assert_eq!(remote.waiting(), 10);
    let mut receiver = Receiver::start(&address, 4);
    timeout(testkit::DEADLINE, receiver.expect(0..10)).await.unwrap();
}

#[tokio::test]
async fn the_queue_for_a_node_is_bounded() {
    let node = Node::new(1);
    // No process listens on port 1 of this machine.
    let remote = node.remote("127.0.0.1:1", "numbers").unwrap();
    assert_eq!(remote.tell(&Large((32 << 20) + 1)), Err(RemoteError::TooLong));
    remote.tell(&Large(32 << 20)).unwrap();
    assert_eq!(remote.tell(&Large(32 << 20)), Err(RemoteError::Full));
}

#[tokio::test]
async fn two_addresses_of_one_node_both_deliver() {
    testkit::clock::go_virtual();
    let mut receiver = Receiver::start("127.0.0.1:0", 100);
    let alias = Relay::start(&receiver.address, LATENCY);
    let node = Node::new(1);
    for (number, address) in (0..).zip([receiver.address.clone(), alias.address()]) {
        let remote = node.remote(&address, "numbers").unwrap();
        remote.tell(&Number(number)).unwrap();
        timeout(LIMIT, receiver.expect(number..=number)).await.unwrap();
    }
}

/// They replace the sender's pings, which would time out behind a long message on a slow link.
#[tokio::test]
async fn receipts_keep_coming_while_no_message_is_complete() {
    let receiver = Receiver::start("127.0.0.1:0", 1);
    let endpoint = listen::grpc::endpoint(&receiver.address).unwrap();
    let mut client = RemoteClient::new(listen::grpc::connect_plaintext(&endpoint).await.unwrap());
    let mut receipts = client.deliver(tokio_stream::pending()).await.unwrap().into_inner();
    for _ in 0..2 {
        assert_eq!(receipts.message().await.unwrap().map(|it| it.through), Some(0));
    }
}
