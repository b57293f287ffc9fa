//! Ctrl-C at every command: written data is delivered first, and the exit code and the last line
//! report the outcome.

use std::io::{BufRead as _, Write as _};
use std::net::SocketAddr;
use std::process::Stdio;

use ::lsp::{Client, Config, ConnError, Protocol, ReadError, Server};
use bytes::Bytes;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

use super::{Running, kontiki};

impl Running {
    /// Starts a client whose standard input stays open.
    fn client(words: &[&str]) -> Self {
        let mut command = kontiki(words);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let errors = std::io::BufReader::new(child.stderr.take().unwrap());
        Self { child, errors, address: String::new() }
    }

    fn type_in(&mut self, text: &str) {
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(text.as_bytes()).unwrap();
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Pauses the process, and waits until all its threads have stopped.
    fn pause(&self) {
        self.signal(Signal::STOP);
        let pid = Pid::from_child(&self.child);
        let (_, status) = waitpid(Some(pid), WaitOptions::UNTRACED).unwrap().unwrap();
        assert!(status.stopped(), "{status:?}");
    }

    /// Reads its standard error until a line contains `text`.
    pub(super) fn says(&mut self, text: &str) {
        let mut line = String::new();
        while !line.contains(text) {
            line.clear();
            assert_ne!(self.errors.read_line(&mut line).unwrap(), 0, "no {text:?}");
        }
    }

    /// Waits for it to exit, and returns the exit code and the last line.
    fn ended(mut self) -> (Option<i32>, String) {
        // Keep standard input open: the client must exit without seeing EOF.
        let input = self.child.stdin.take();
        let mut text = String::new();
        std::io::Read::read_to_string(&mut self.errors, &mut text).unwrap();
        drop(input);
        let code = self.child.wait().unwrap().code();
        (code, text.lines().last().unwrap_or("").to_owned())
    }
}

/// Runs the test's side of the protocol.
fn with_runtime<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(test)
}

/// Version 2 if the peer supports it, like the commands. Only version 2 signals a close.
fn config() -> Config {
    let mut config = Config::default();
    config.core.protocol = Protocol::Auto;
    config
}

async fn listen() -> Server {
    let local = "127.0.0.1:0".parse().unwrap();
    Server::bind(local, config()).await.unwrap()
}

async fn connect(to: &Running) -> Client {
    let address: SocketAddr = to.address.parse().unwrap();
    Client::connect(address, config()).await.unwrap()
}

#[test]
fn the_longest_message_of_an_original_is_sent_back() {
    let echo = Running::listen("echo", &[]);
    with_runtime(async {
        let mut config = Config::original();
        config.core.payload_bytes_max = lsp_core::limits::PAYLOAD_BYTES_MAX;
        let address: SocketAddr = echo.address.parse().unwrap();
        let client = Client::connect(address, config).await.unwrap();
        for bytes in [1_000, 1_001, 1_400] {
            let message = Bytes::from(vec![b'x'; bytes]);
            client.write(message.clone()).await.unwrap();
            assert_eq!(client.read().await.unwrap(), message);
        }
    });
}

#[test]
fn a_sender_of_lines_says_that_they_arrived() {
    with_runtime(async {
        let server = listen().await;
        let mut sender = Running::client(&["send", &server.local_addr().to_string()]);
        sender.type_in("one\ntwo\n");
        for expected in ["one", "two"] {
            assert_eq!(server.read().await.unwrap().1.unwrap(), expected);
        }
        sender.interrupt();
        assert_eq!(server.read().await.unwrap().1.unwrap_err(), ConnError::ClosedByPeer);
        let (code, last) = sender.ended();
        let expected = "sent 2 messages; all messages were delivered";
        assert_eq!((code, last.as_str()), (Some(0), expected));
    });
}

#[test]
fn what_a_stopped_receiver_has_not_taken_is_waited_for() {
    let mut receiver = Running::listen("recv", &[]);
    let mut sender = Running::client(&["send", &receiver.address, "--epoch-limit", "100"]);
    sender.type_in("first\n");
    let mut out = std::io::BufReader::new(receiver.child.stdout.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "first\n");
    receiver.pause();
    sender.type_in("second\n");
    // Send EOF.
    drop(sender.child.stdin.take());
    sender.says("waiting for the peer to acknowledge ");
    receiver.signal(Signal::CONT);
    let (code, last) = sender.ended();
    assert_eq!((code, last.as_str()), (Some(0), ""));
    line.clear();
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "second\n");
    receiver.interrupt();
    let (code, last) = receiver.ended();
    assert_eq!((code, last.as_str()), (Some(0), "received 2 messages"));
}

#[test]
fn who_does_not_wait_is_told_what_may_be_lost() {
    let mut receiver = Running::listen("recv", &["--protocol", "v1"]);
    let mut sender = Running::client(&["send", &receiver.address, "--epoch-limit", "100"]);
    sender.type_in("first\n");
    let mut out = std::io::BufReader::new(receiver.child.stdout.take().unwrap());
    out.read_line(&mut String::new()).unwrap();
    receiver.pause();
    sender.type_in("second\nthird\n");
    drop(sender.child.stdin.take());
    sender.says("waiting for the peer");
    sender.interrupt();
    let (code, last) = sender.ended();
    assert_eq!(code, Some(2), "{last}");
    // Whether the first was acknowledged by then depends on scheduling.
    assert!(last.starts_with("sent 3 messages; interrupted: the last "), "{last}");
    receiver.signal(Signal::CONT);
}

#[test]
fn a_receiver_that_died_is_said_to_be_gone() {
    let fast = ["--epoch", "50", "--epoch-limit", "20"];
    let mut receiver = Running::listen("recv", &fast);
    let words = [&["send", &receiver.address][..], &fast].concat();
    let mut sender = Running::client(&words);
    sender.type_in("first\n");
    let mut out = std::io::BufReader::new(receiver.child.stdout.take().unwrap());
    out.read_line(&mut String::new()).unwrap();
    receiver.pause();
    sender.type_in("second\n");
    drop(sender.child.stdin.take());
    let (code, last) = sender.ended();
    assert_eq!(code, Some(2), "{last}");
    assert!(last.starts_with("sent 2 messages; the connection was lost: the last "), "{last}");
    receiver.signal(Signal::CONT);
}

#[test]
fn an_unfinished_file_leaves_nothing_behind_and_both_ends_say_so() {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("file");
    let receiver = Running::listen("recv", &["--into", to.to_str().unwrap()]);
    with_runtime(async {
        let client = connect(&receiver).await;
        let header = Bytes::from_static(br#"{"kontiki_file":1,"bytes":9}"#);
        client.write(header.clone()).await.unwrap();
        client.write(Bytes::from_static(b"half")).await.unwrap();
        // Another sender is refused only once the receiver has read the header.
        let has_begun = async || directory.path().read_dir().unwrap().count() > 0;
        testkit::clock::eventually(testkit::DEADLINE, "the partial file", has_begun).await;
        let other = connect(&receiver).await;
        other.write(header).await.unwrap();
        let refused = other.read().await.unwrap();
        assert_eq!(refused, r#"{"failed":{"why":"another file is being received"}}"#);
        receiver.interrupt();
        let reply = client.read().await.unwrap();
        assert_eq!(reply, r#"{"failed":{"why":"it was interrupted"}}"#);
        assert!(matches!(client.read().await, Err(ReadError::ClosedByPeer)));
    });
    let (code, last) = receiver.ended();
    let expected = "interrupted: no file was stored";
    assert_eq!((code, last.as_str()), (Some(1), expected));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_sender_of_a_file_says_how_far_it_came() {
    const BYTES: u64 = 64 << 20;
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(BYTES).unwrap();
    let sender = with_runtime(async {
        let server = listen().await;
        let (address, path) = (server.local_addr().to_string(), file.path());
        let sender = Running::client(&["send", &address, path.to_str().unwrap()]);
        let header = server.read().await.unwrap().1.unwrap();
        assert_eq!(header, r#"{"kontiki_file":1,"bytes":67108864}"#);
        sender.interrupt();
        // The messages already queued still arrive, followed by a close.
        let end = loop {
            if let Err(end) = server.read().await.unwrap().1 {
                break end;
            }
        };
        assert_eq!(end, ConnError::ClosedByPeer);
        sender
    });
    let (code, last) = sender.ended();
    assert_eq!(code, Some(1), "{last}");
    let far = last.strip_prefix("interrupted after ").unwrap();
    let far: u64 = far.split(' ').next().unwrap().parse().unwrap();
    assert!(far < BYTES, "{last}");
}

#[test]
fn a_file_for_one_that_prints_lines_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), vec![b'x'; 1 << 20]).unwrap();
    let receiver = Running::listen("recv", &[]);
    let sender = Running::client(&["send", &receiver.address, file.path().to_str().unwrap()]);
    let (code, last) = sender.ended();
    let expected = "error: the receiver did not store the file: it only prints messages; it \
                    needs --into to accept a file";
    assert_eq!((code, last.as_str()), (Some(2), expected));
}

#[test]
fn an_echo_server_delivers_its_echoes_and_says_goodbye() {
    let echo = Running::listen("echo", &[]);
    with_runtime(async {
        let client = connect(&echo).await;
        client.write(Bytes::from_static(b"hello")).await.unwrap();
        assert_eq!(client.read().await.unwrap(), "hello");
        echo.interrupt();
        assert!(matches!(client.read().await, Err(ReadError::ClosedByPeer)));
    });
    let (code, last) = echo.ended();
    let expected = "echoed 1 message; all messages were delivered";
    assert_eq!((code, last.as_str()), (Some(0), expected));
}

#[test]
fn an_interrupted_measurement_shows_what_it_has() {
    let mut echo = Running::listen("echo", &[]);
    let words = ["bench", &echo.address, "--seconds", "1000", "--json"];
    let mut bench = Running::client(&words);
    echo.says("connected from");
    bench.interrupt();
    let mut out = String::new();
    let mut stdout = bench.child.stdout.take().unwrap();
    std::io::Read::read_to_string(&mut stdout, &mut out).unwrap();
    assert_eq!(bench.ended(), (Some(0), String::new()));
    let outcome: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert!(outcome["messages"].as_u64().unwrap() > 0, "{outcome}");
    assert!(outcome["seconds"].as_f64().unwrap() < 100.0, "{outcome}");
}

#[test]
fn a_stop_before_the_first_connection_does_not_wait() {
    // A socket that never answers.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    for (command, what) in [("send", "sent"), ("bench", "measured")] {
        let client = Running::client(&[command, &address]);
        // Its connection request shows that its signal handler is installed.
        silent.recv(&mut [0; 2_000]).unwrap();
        client.interrupt();
        let (code, last) = client.ended();
        let expected = format!("interrupted before connecting: nothing was {what}");
        assert_eq!((code, last), (Some(1), expected));
    }
}

#[test]
fn an_interrupted_receiver_prints_the_backlog_of_every_sender() {
    let mut receiver = Running::listen("recv", &[]);
    // Each fits its receive window while nothing is printed.
    let lines = format!("{}\n", "y".repeat(999)).repeat(3_000);
    for _ in 0..3 {
        assert!(super::run(&["send", &receiver.address], &lines).status.success());
    }
    receiver.interrupt();
    let mut out = receiver.child.stdout.take().unwrap();
    let printed = std::io::copy(&mut out, &mut std::io::sink()).unwrap();
    assert_eq!(printed, 3 * lines.len() as u64);
    assert_eq!(receiver.ended().0, Some(0));
}

#[test]
fn an_interrupted_receiver_prints_every_acknowledged_line_of_a_sender_that_goes_on() {
    /// The sender stays this many lines ahead of the output, so that there is always a backlog.
    const LEAD: usize = 500;
    for protocol in ["v1", "auto"] {
        let quick = ["--protocol", protocol, "--epoch", "500ms"];
        let mut receiver = Running::listen("recv", &quick);
        let mut out = std::io::BufReader::new(receiver.child.stdout.take().unwrap()).lines();
        let line = |number: usize| format!("{number:0999}");
        let (mut printed, mut delivered) = (0, 0);
        with_runtime(async {
            let mut config = config();
            config.core.epoch = std::time::Duration::from_millis(500);
            let client = Client::connect(receiver.address.parse().unwrap(), config).await.unwrap();
            for number in 0..20_000 {
                let Ok(()) = client.write(line(number).into()).await else { break };
                // A closed connection forgets its pending messages.
                let pending = client.stats().map_or(0, |it| it.pending);
                if pending > 0 {
                    delivered = number + 1 - pending;
                }
                if number == 2 * LEAD {
                    receiver.interrupt();
                }
                if number >= LEAD {
                    let Some(next) = out.next() else { break };
                    assert_eq!(next.unwrap(), line(printed));
                    printed += 1;
                }
            }
        });
        printed += out.count();
        assert!(printed >= delivered.max(LEAD), "{printed} of {delivered}");
        let (code, last) = receiver.ended();
        assert_eq!(
            (code, last.replace(',', "")),
            (Some(0), format!("received {printed} messages"))
        );
    }
}

#[test]
fn repeated_interrupts_end_a_receiver_whose_output_is_blocked() {
    let mut receiver = Running::listen("recv", &[]);
    let line = format!("{}\n", "y".repeat(999)).repeat(1_000);
    assert!(super::run(&["send", &receiver.address], &line).status.success());
    crate::cluster::wait_until("it exits", || {
        receiver.interrupt();
        receiver.child.try_wait().unwrap().is_some()
    });
    assert_eq!(receiver.child.wait().unwrap().code(), Some(2));
}
