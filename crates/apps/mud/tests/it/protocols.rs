//! GMCP enabled late, `WebSocket` limits, and a password change on real accounts.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::telnet::{Client, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gmcp_enabled_after_login_gets_the_room_and_the_vitals() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    ann.say("exits", "The Bridge").await;
    // IAC DO GMCP
    ann.send(b"\xff\xfd\xc9").await;
    ann.until("Room.Info").await;
    assert!(ann.until("Char.Vitals").await.contains("floor-5"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_password_replaces_the_old_one() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    ann.say("password\r\nwrong\r\nsecret2\r\nsecret2", "not your current").await;
    ann.say("password\r\nsecret1\r\nsecret2\r\nsecret2", "is changed").await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.say("ann\r\nsecret1", "not the password").await;
    ann.say("secret2", "Welcome back").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_websocket_frame_is_refused_at_its_header() {
    let server = start(None).await;
    let mut stream = TcpStream::connect(server.web().unwrap()).await.unwrap();
    let request = "GET /play HTTP/1.1\r\nHost: game\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b"\r\n\r\n") {
        seen.push(stream.read_u8().await.unwrap());
    }
    assert!(seen.starts_with(b"HTTP/1.1 101"));
    // A masked hello, then only the header of a masked text frame of 15 MiB.
    let mut frames = b"\x81\x82\0\0\0\0{}\x81\xff".to_vec();
    frames.extend((15_u64 << 20).to_be_bytes());
    frames.extend([0; 4]);
    stream.write_all(&frames).await.unwrap();
    // Shorter than the 40 s after which a silent client is dropped anyway.
    let closed = timeout(Duration::from_secs(30), stream.read_to_end(&mut seen)).await;
    closed.expect("the server waits for the payload").unwrap();
}
