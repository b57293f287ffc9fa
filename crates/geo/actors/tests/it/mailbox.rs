//! Mailboxes are FIFO and never block a sender. CMU 15-440's 100 ms limit is in virtual time.

use std::time::Duration;

use actors::{TellError, mailbox};
use tokio::time::{sleep, timeout};

const LIMIT: Duration = Duration::from_millis(100);

async fn pops(count: usize) {
    let (address, mut mailbox) = mailbox("m", 16);
    timeout(LIMIT, async {
        for number in 0..count {
            address.tell(number).unwrap();
        }
        for number in 0..count {
            assert_eq!(mailbox.pop().await, Some(number));
        }
    })
    .await
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn basic1() {
    pops(1).await;
}

#[tokio::test(start_paused = true)]
async fn basic2() {
    pops(2).await;
}

#[tokio::test(start_paused = true)]
async fn basic3() {
    pops(10).await;
}

#[tokio::test(start_paused = true)]
async fn push_block() {
    let (address, mut mailbox) = mailbox("m", 10_000);
    timeout(LIMIT, async {
        for number in 0..10_000 {
            address.tell(number).unwrap();
        }
        // A message beyond the capacity is rejected at once.
        assert!(matches!(address.tell(1), Err(TellError::Full(1))));
        assert_eq!(mailbox.pop().await, Some(0));
        address.tell(10_000).unwrap();
    })
    .await
    .unwrap();
}

#[tokio::test(start_paused = true)]
async fn pop_block() {
    let (address, mut mailbox) = mailbox::<u8>("m", 1);
    let popping = tokio::spawn(async move { mailbox.pop().await });
    sleep(LIMIT / 4).await;
    assert!(!popping.is_finished());
    address.tell(7).unwrap();
    assert_eq!(timeout(LIMIT, popping).await.unwrap().unwrap(), Some(7));
}

#[tokio::test(start_paused = true)]
async fn close_push_pop() {
    let (address, mut mailbox) = mailbox("m", 4);
    address.tell(1).unwrap();
    mailbox.close();
    assert!(matches!(address.tell(2), Err(TellError::Ended(2))));
    assert_eq!(timeout(LIMIT, mailbox.pop()).await.unwrap(), None);
    // Closing also wakes a pending pop.
    let (address, mut mailbox) = actors::mailbox::<u8>("m", 4);
    let popping = tokio::spawn(async move { mailbox.pop().await });
    sleep(LIMIT / 4).await;
    address.close();
    assert_eq!(timeout(LIMIT, popping).await.unwrap().unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn multiple() {
    let (one, mut first) = mailbox("one", 100);
    let (two, mut second) = mailbox("two", 100);
    timeout(LIMIT, async {
        let writing = tokio::spawn(async move {
            for number in 0..100 {
                one.tell(number).unwrap();
                two.tell(number * 2).unwrap();
            }
        });
        for number in 0..100 {
            assert_eq!(first.pop().await, Some(number));
            assert_eq!(second.pop().await, Some(number * 2));
        }
        writing.await.unwrap();
    })
    .await
    .unwrap();
}
