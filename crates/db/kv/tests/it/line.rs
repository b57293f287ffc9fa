//! The line frontend, as `nc` and programs use it.

mod scenarios;

use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use kv_line::{LineServer, Options};
use kv_node::node::{Handle, LineStatus};

use crate::cluster::{TestCluster, n, within};
use crate::frontends::{Frontends, open_line};

const NOTHING: [&str; 0] = [];

/// A blocking client.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(testkit::DEADLINE)).unwrap();
        Self(BufReader::new(stream))
    }

    fn send(&self, text: &str) {
        self.0.get_ref().write_all(text.as_bytes()).unwrap();
    }

    /// The next reply without its newline; `None` at EOF.
    fn answer(&mut self) -> Option<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line) {
            Ok(0) => None,
            Ok(_) => Some(line.strip_suffix('\n').expect("a whole line").to_owned()),
            // The server closed the connection with unread input.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Sends lines, then an empty line whose reply marks the end of theirs.
    fn ask(&mut self, lines: &str) -> Vec<String> {
        self.send(&format!("{lines}\n\n"));
        let mut answers = Vec::new();
        loop {
            let answer = self.answer().expect("the server answers");
            if answer.ends_with(", it is empty") {
                return answers;
            }
            answers.push(answer);
        }
    }

    /// Ends the input, and returns all remaining replies.
    fn rest(&mut self) -> Vec<String> {
        self.0.get_ref().shutdown(Shutdown::Write).unwrap();
        core::iter::from_fn(|| self.answer()).collect()
    }
}

/// Polls until the frontend's counters satisfy `wanted`; no event reports their changes.
fn wait_for(handle: &Handle, wanted: impl Fn(&LineStatus) -> bool) {
    let began = Instant::now();
    loop {
        let line = handle.monitor().status().line;
        if wanted(&line) {
            return;
        }
        assert!(began.elapsed() < testkit::DEADLINE, "{line:?}");
        thread::sleep(Duration::from_millis(5));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_take_effect_and_other_frontends_see_it() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.line.local_addr());
    assert_eq!(client.ask("Get:k\nDelete:k\nGet:k"), NOTHING);
    assert_eq!(client.ask("Put:k:one\nPut:k:two words\r\nput:k:\nPut:k:one"), NOTHING);
    let values = ["k:one", "k:two words", "k:", "k:one"];
    assert_eq!(client.ask("Get:k"), values);
    let values = ["k:two words", "k:", "k:one", "k:three"];
    assert_eq!(client.ask("Update:k:one:three\nGet:k"), values);
    let values = ["k:two words", "k:", "k:one", "k:three", "k:four", "new:x"];
    let lines = "Update:k:absent:four\nUpdate:new:absent:x\nGet:k\nGet:new";
    assert_eq!(client.ask(lines), values);
    // In one pipeline, every read sees the writes before it and none after it.
    let lines = "Get:new\nPut:new:y\nGet:new\nDelete:new\nGet:new\nPut:new:z\nGet:new\nPut:new:a";
    let values = ["new:x", "new:x", "new:y", "new:z"];
    assert_eq!(client.ask(lines), values);

    let mut redis = frontends.connect();
    assert_eq!(redis.line("GET new"), r"$4 z\na\n");
    assert_eq!(redis.line("EXPIRE new 1000"), ":1");
    assert_eq!(client.ask("Update:new:z:b"), NOTHING);
    assert_eq!(redis.line("GET new"), r"$4 a\nb\n");
    assert_eq!(redis.line("EXPIRE new 1000 XX"), ":1", "it keeps its expiry");
    redis.call(&["SET", "new", "a\nb:c"]);
    assert_eq!(client.ask("Get:new"), ["new:a", "new:b:c"]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_that_makes_no_sense_gets_one_that_says_why() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.line.local_addr());
    let long = format!("Put:{}:v", "k".repeat(65_473));
    let lines = [
        ("", "it is empty"),
        ("Put:", "Put takes a key and a value"),
        ("Put:k", "Put takes a key and a value"),
        ("Put:k:a:b", "Put takes a key and a value"),
        ("Put::v", "the key is empty"),
        ("Get", "Get takes a key"),
        ("Update:k:a", "Update takes a key, an old value and a new one"),
        ("Fetch:k", "unknown request"),
        ("hello there", "unknown request"),
        ("\r", "it is empty"),
        (&long, "the key is longer than 65472 bytes"),
    ];
    // Between valid requests, in one pipeline.
    for (line, _) in lines {
        client.send(&format!("Put:between:v\n{line}\n"));
    }
    for ((line, why), number) in lines.iter().zip((2..).step_by(2)) {
        let answer = client.answer().unwrap();
        let expected = format!("ERR line {number}, {why}");
        assert!(answer.starts_with(&expected), "{line:?}: {answer}");
        assert!(!answer.contains(':'), "{answer} looks like a value");
    }
    assert_eq!(client.ask("Get:k"), NOTHING);
    assert_eq!(client.ask("Get:between").len(), lines.len());
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_2_mib_is_refused_and_reading_goes_on() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.line.local_addr());
    let large = "x".repeat(1 << 20);
    client.send(&format!("Put:k:{large}{large}\nPut:k:{large}\nPut:k:v\nGet:k\n"));
    let refusal = "ERR line 1, it is longer than 1114048 bytes";
    assert_eq!(client.answer().unwrap(), refusal);
    assert!(client.answer().unwrap() == format!("k:{large}"));
    assert_eq!(client.answer().unwrap(), "k:v");
    // A key holds at most 16,710,720 bytes.
    for _ in 0..14 {
        client.send(&format!("Put:k:{large}\n"));
    }
    let full = "ERR line 19, the key's values would exceed 16710720 bytes in all";
    assert_eq!(client.ask(&format!("Put:k:{large}")), [full]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_may_hold_any_character() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.line.local_addr());
    let value = "gr\u{fc}\u{df}e \u{65e5}\u{672c} \u{1f600}\t\0|'\"\\";
    let lines = format!("Put:\u{e9}t\u{e9}:{value}\r\nGet:\u{e9}t\u{e9}\r");
    assert_eq!(client.ask(&lines), [format!("\u{e9}t\u{e9}:{value}")]);
    // Not even UTF-8.
    client.0.get_ref().write_all(b"Put:b:\xff\xfe\n").unwrap();
    assert_eq!(client.ask("Get:nothing"), NOTHING);
    assert_eq!(frontends.connect().line("GET b"), r"$3 \xff\xfe\n");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_sent_before_hanging_up_is_done_but_for_half_a_line() {
    let frontends = Frontends::open().await;
    let address = frontends.line.local_addr();
    let client = Client::connect(address);
    client.send(&"Put:k:v\n".repeat(1_000));
    drop(client);
    wait_for(&frontends.handle(), |line| line.dropped == 1);
    let mut client = Client::connect(address);
    assert_eq!(client.ask("Get:k").len(), 1_000);
    client.send("Delete:k\nPut:k:whole\nPut:k:hal");
    let half = "ERR line 5, it ended without a newline, so it was not executed";
    assert_eq!(client.rest(), [half]);
    assert_eq!(Client::connect(address).ask("Get:k"), ["k:whole"]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_that_was_tricked_writes_nothing() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.line.local_addr());
    client.send("POST / HTTP/1.1\r\nHost: localhost\r\n\r\nPut:k:v\n");
    assert_eq!(client.answer().unwrap(), "ERR line 1, this port does not serve HTTP");
    assert_eq!(client.answer(), None);
    let mut client = Client::connect(frontends.line.local_addr());
    assert_eq!(client.ask("Get:k"), NOTHING);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_update_is_lost_to_another() {
    let frontends = Frontends::open().await;
    let address = frontends.line.local_addr();
    Client::connect(address).ask("Put:k:0");
    let clients: Vec<_> = (1..=4)
        .map(|client| {
            thread::spawn(move || {
                let lines = (1..=25).map(|number| format!("Update:k:0:{client}_{number}"));
                Client::connect(address).ask(&lines.collect::<Vec<_>>().join("\n"))
            })
        })
        .collect();
    for client in clients {
        assert_eq!(client.join().unwrap(), NOTHING);
    }
    let values = Client::connect(address).ask("Get:k");
    assert_eq!(values.len(), 100, "one 0 is replaced, the rest is added");
    for client in 1..=4 {
        let own = values.iter().filter_map(|value| value.strip_prefix(&format!("k:{client}_")));
        let numbers: Vec<u32> = own.map(|number| number.parse().unwrap()).collect();
        assert!(numbers.iter().copied().eq(1..=25), "{client}: {numbers:?}");
    }
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_never_reads_keeps_500_answers_and_slows_no_other() {
    let frontends = Frontends::open().await;
    let mut lazy = Client::connect(frontends.line.local_addr());
    let value = "x".repeat(4_096);
    assert_eq!(lazy.ask(&format!("Put:k:{value}")), NOTHING);
    lazy.send(&("Get:k\n".repeat(2_000) + "Put:lazy:done\n"));

    // The slow client's requests are still executed, and other clients are served normally.
    let mut other = Client::connect(frontends.line.local_addr());
    testkit::eventually("the last request is executed", || {
        !other.ask("Put:other:v\nGet:lazy").is_empty()
    });

    let answers: Vec<_> = core::iter::from_fn(|| lazy.answer())
        .take_while(|answer| *answer == format!("k:{value}"))
        .collect();
    assert!((500..2_000).contains(&answers.len()), "{}", answers.len());
    let missing = 2_000 - answers.len() as u64;
    let line = frontends.handle().monitor().status().line;
    assert_eq!(line.answers_dropped, missing);
    // Once the client reads again, it gets replies again. `take_while` consumed the gap notice.
    assert_eq!(lazy.ask("Get:lazy"), ["lazy:done"]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_for_no_client() {
    let frontends = Frontends::open().await;
    let mut idle = Client::connect(frontends.line.local_addr());
    assert_eq!(idle.ask("Put:k:v"), NOTHING);
    let lazy = Client::connect(frontends.line.local_addr());
    lazy.send(&format!("Put:large:{}\n", "x".repeat(1 << 20)));
    lazy.send(&"Get:large\n".repeat(100));
    wait_for(&frontends.handle(), |line| line.active == 2);
    frontends.close().await;
    assert_eq!(idle.answer(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn more_clients_than_may_be_are_refused() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let options =
        Options { listen: "127.0.0.1:0".to_owned(), clients_max: 1, ..Options::default() };
    let frontend = LineServer::start(handle.clone(), &options).unwrap();
    let mut first = Client::connect(frontend.local_addr());
    assert_eq!(first.ask("Put:k:v"), NOTHING);
    let mut second = Client::connect(frontend.local_addr());
    assert_eq!(second.answer().unwrap(), "ERR max number of clients reached");
    assert_eq!(second.answer(), None);
    assert_eq!(first.ask("Get:k"), ["k:v"]);
    drop(first);
    wait_for(&handle, |line| line.active == 0);
    assert_eq!(Client::connect(frontend.local_addr()).ask("Get:k"), ["k:v"]);
    within("the end of the frontend", frontend.shutdown()).await;
    cluster.shut_down(n(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_one_node_is_told_every_node_knows() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let servers = [1, 2, 3].map(|id| open_line(&cluster.handle(n(id))));
    let mut clients = servers.each_ref().map(|it| Client::connect(it.local_addr()));
    for (number, writer) in (1..=30).zip([0, 1, 2].into_iter().cycle()) {
        let lines = format!("Put:k:{number}\nUpdate:k:{}:", number - 1);
        assert_eq!(clients[writer].ask(&lines), NOTHING);
        let values = clients[(writer + 1) % 3].ask("Get:k");
        // Every update has replaced the previous number, except the first, which found none.
        let empty = values.iter().filter(|value| *value == "k:").count();
        assert_eq!((empty, values.len()), (number, number + 1), "{values:?}");
        assert!(values.contains(&format!("k:{number}")));
    }
    for server in servers {
        within("the end of a frontend", server.shutdown()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_outlive_a_restart() {
    let mut cluster = TestCluster::started(1).await;
    let frontend = open_line(&cluster.handle(n(1)));
    let mut client = Client::connect(frontend.local_addr());
    assert_eq!(client.ask("Put:k:a\nPut:k:b\nUpdate:k:a:c"), NOTHING);
    drop(frontend);
    cluster.kill(n(1));
    cluster.start(n(1)).await;
    let frontend = open_line(&cluster.handle(n(1)));
    let mut client = Client::connect(frontend.local_addr());
    assert_eq!(client.ask("Get:k"), ["k:b", "k:c"]);
    within("the end of the frontend", frontend.shutdown()).await;
}
