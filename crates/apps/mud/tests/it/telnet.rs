//! Telnet clients of every kind, and a server that stops and starts.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use mud::{Home, Options, Server};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(20);

/// A telnet client.
pub(crate) struct Client {
    stream: TcpStream,
    seen: Vec<u8>,
}

impl Client {
    pub(crate) async fn connect(address: Option<SocketAddr>) -> Self {
        Self { stream: TcpStream::connect(address.unwrap()).await.unwrap(), seen: Vec::new() }
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Reads until a text arrives, and consumes the output through its end.
    pub(crate) async fn until(&mut self, text: &str) -> String {
        let read = async {
            loop {
                if let Some(at) = find(&self.seen, text.as_bytes()) {
                    let rest = self.seen.split_off(at + text.len());
                    let before = core::mem::replace(&mut self.seen, rest);
                    return String::from_utf8_lossy(&before).into_owned();
                }
                let mut bytes = [0; 4_096];
                let count = self.stream.read(&mut bytes).await.unwrap();
                assert!(count > 0, "the end, before {text:?}");
                self.seen.extend(&bytes[..count]);
            }
        };
        let read = timeout(LIMIT, read).await;
        let seen = String::from_utf8_lossy(&self.seen);
        read.unwrap_or_else(|_| panic!("{text:?} doesn't come after {seen:?}"))
    }

    pub(crate) async fn say(&mut self, line: &str, answer: &str) -> String {
        self.send(format!("{line}\r\n").as_bytes()).await;
        self.until(answer).await
    }

    pub(crate) async fn sign_up(&mut self, name: &str) {
        self.until("What is your name?").await;
        self.say(name, "Are you new here?").await;
        self.say("yes", "Password:").await;
        self.say("secret1", "again:").await;
        self.say("secret1", "screen reader?").await;
        self.say("no", "Exits:").await;
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

pub(crate) async fn start(dir: Option<&Path>) -> Server {
    let mut options = Options::new(mud_core::World::gates());
    options.data_dir = dir.map(Path::to_owned);
    Server::start(options, Home::Here).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_people_talk_and_a_restart_takes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(Some(dir.path())).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    let mut bob = Client::connect(server.telnet()).await;
    bob.sign_up("Bob").await;
    ann.until("comes in.").await;
    bob.say("say Hello, \u{e9}\u{28ff}!", "You say").await;
    ann.until("Hello, \u{e9}\u{28ff}!").await;
    ann.say("w", "The Bridge").await;
    ann.say("w", "The Fence").await;
    ann.say("get paint", "You take").await;
    server.stop("The game restarts.").await;
    ann.until("The game restarts.").await;

    let server = start(Some(dir.path())).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.until("What is your name?").await;
    ann.say("ann", "Password:").await;
    ann.say("secret2", "not the password").await;
    ann.say("secret1", "The Fence").await;
    ann.say("i", "a bucket of paint").await;
    let who = ann.say("who", "Bob").await;
    assert!(who.contains("Ann"), "{who}");
    server.stop("").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_bytes_come_the_next_line_is_answered() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    for bytes in [
        &b"say \xff\r\n"[..],
        b"say \xff\xff\r\n",
        b"say \xd1\x8f\r\n",
        b"say \xff\xfa\x01\r\n",
        b"\0\r\n",
    ] {
        ann.send(bytes).await;
        ann.say("exits", "The Bridge").await;
    }
    // A line that never ends, and one that is far too long.
    ann.send(&vec![b'a'; 100_000]).await;
    ann.say("", "There is no").await;
    ann.say("exits", "The Bridge").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hidden_line_ends_and_an_empty_one_brings_the_prompt_back() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.until("What is your name?").await;
    ann.say("Ann", "Are you new here?").await;
    ann.say("yes", "Password:").await;
    // DO ECHO: from now on the server echoes the input.
    ann.send(b"\xff\xfd\x01").await;
    let between = ann.say("secret1", "again:").await;
    assert!(between.contains("\r\n"), "{between:?}");
    ann.say("secret1", "screen reader?").await;
    ann.say("no", "Exits:").await;
    ann.until("> ").await;
    ann.say("", "> ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flooding_client_slows_no_other() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    let mut bob = Client::connect(server.telnet()).await;
    bob.sign_up("Bob").await;
    bob.send("look\r\n".repeat(5_000).as_bytes()).await;
    bob.until("You type faster").await;
    let mut latencies = Vec::new();
    for _ in 0..21 {
        let started = std::time::Instant::now();
        ann.say("exits", "The Bridge").await;
        latencies.push(started.elapsed());
    }
    // The median, because a busy machine stalls a few of them.
    latencies.sort();
    assert!(latencies[10] < Duration::from_millis(100), "{latencies:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_disconnects_no_player() {
    let server = start(None).await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    ann.say("w", "The Bridge").await;
    let mut bob = Client::connect(server.telnet()).await;
    bob.until("What is your name?").await;
    bob.say("Bob", "Are you new here?").await;
    let mut cyd = Client::connect(server.telnet()).await;
    cyd.until("What is your name?").await;
    cyd.say("Cyd", "Are you new here?").await;
    cyd.say("yes", "Password:").await;
    // Lines typed meanwhile are executed afterwards.
    for round in 0..3 {
        server.restart();
        for number in 0..5 {
            let text = format!("{round} and {number}");
            ann.say(&format!("say {text}"), &format!("\"{text}\"")).await;
        }
        // Only a repeated question shows that the restart has happened.
        cyd.until("asks you once more").await;
    }
    let exits = ann.say("exits", "The Fence").await;
    assert!(!exits.contains("Welcome"), "{exits}");
    bob.say("yes", "Password:").await;
    bob.say("secret2", "again:").await;
    server.restart();
    // An unconfirmed password is not kept across a restart.
    bob.until("Password:").await;
    bob.say("secret2", "again:").await;
    bob.say("secret2", "screen reader?").await;
    bob.say("no", "Exits:").await;
    server.stop("Goodbye.").await;
    ann.until("Goodbye.").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_that_is_requested_while_the_game_starts_follows_that_start() {
    static SERVER: Mutex<Option<Server>> = Mutex::new(None);
    static STARTS: AtomicU8 = AtomicU8::new(0);
    static THIRD_START: Notify = Notify::const_new();
    let mut options = Options::new(mud_core::World::gates());
    // Each start prints the code of an unregistered administrator before the game is ready.
    options.admins = vec!["ann".to_owned()];
    options.tell_operator = |_| match STARTS.fetch_add(1, Ordering::Relaxed) {
        0 => {}
        1 => SERVER.lock().as_ref().unwrap().restart(),
        _ => THIRD_START.notify_one(),
    };
    let server = Server::start(options, Home::Here).await.unwrap();
    SERVER.lock().insert(server).restart();
    timeout(LIMIT, THIRD_START.notified()).await.expect("a request is lost");
    let server = SERVER.lock().take().unwrap();
    Client::connect(server.telnet()).await.until("What is your name?").await;
    server.stop("").await;
    assert_eq!(STARTS.load(Ordering::Relaxed), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_game_that_is_starting_is_stopped_in_order() {
    static STARTING: Notify = Notify::const_new();
    let mut options = Options::new(mud_core::World::gates());
    options.admins = vec!["bob".to_owned()];
    options.tell_operator = |_| STARTING.notify_one();
    let server = Server::start(options, Home::Here).await.unwrap();
    STARTING.notified().await;
    let mut ann = Client::connect(server.telnet()).await;
    ann.sign_up("Ann").await;
    server.restart();
    timeout(LIMIT, STARTING.notified()).await.unwrap();
    server.stop("Goodbye.").await;
    ann.until("Goodbye.").await;
}
