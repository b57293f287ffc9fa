//! Single-key operations through each frontend, with real clients.

use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, Consistency, Expected, Expiry, Options, Swap};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, FromRedisValue, RedisError};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::history::Outcome;
use crate::cluster::Cluster;

/// A client's reply timeout.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// How long a client retries idempotent requests. Longer than any fault lasts.
const REPEATED_MAX: Duration = Duration::from_secs(60);

/// The outcome of a request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Answer<T> {
    Done(T),
    /// Definitely not executed.
    Failed,
    Unknown,
}

/// A request on one key.
#[derive(Clone, Debug)]
pub(crate) enum Ask {
    Get,
    Put(String),
    Append(String),
    Delete,
    CompareAndSet { expected: Option<String>, value: String },
}

/// The reply to a request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Reply {
    Done,
    Found(Option<String>),
    Refused,
}

/// A client with a connection to one node at a time.
pub(crate) enum Frontend {
    Redis(Redis),
    /// Retries writes with an idempotency key until it knows their outcome.
    Once(Redis, u64),
    Grpc(Client),
    Line(Lines),
}

impl Frontend {
    /// Whether the frontend supports compare-and-set.
    pub(crate) const fn compares(&self) -> bool {
        matches!(self, Self::Grpc(_))
    }

    /// Whether the client's only write is append: idempotency keys are kept for ten minutes, and
    /// the line frontend cannot overwrite.
    pub(crate) const fn only_appends(&self) -> bool {
        matches!(self, Self::Once(..) | Self::Line(_))
    }

    pub(crate) async fn ask(&mut self, key: &str, ask: &Ask) -> Answer<Reply> {
        match self {
            Self::Redis(redis) => redis.ask(key, ask, None).await,
            Self::Once(redis, count) => {
                *count += 1;
                let token = format!("{} {count}", redis.name);
                let until = Instant::now() + REPEATED_MAX;
                let mut perhaps = false;
                loop {
                    match redis.ask(key, ask, Some(&token)).await {
                        Answer::Done(reply) => return Answer::Done(reply),
                        Answer::Unknown => perhaps = true,
                        Answer::Failed => {}
                    }
                    if Instant::now() > until || matches!(ask, Ask::Get) {
                        return if perhaps { Answer::Unknown } else { Answer::Failed };
                    }
                    sleep(Duration::from_millis(50)).await;
                }
            }
            Self::Grpc(client) => ask_grpc(client, key, ask).await,
            Self::Line(lines) => lines.ask(key, ask).await,
        }
    }
}

/// A client of `kontiki.kv.v1.Kv`, which retries automatically where that is safe.
pub(crate) fn grpc(addresses: &[String]) -> Client {
    let options = Options {
        timeout: Duration::from_secs(8),
        attempt_timeout: Duration::from_secs(1),
        ..Options::new(addresses)
    };
    Client::new(&options).expect("the addresses are fine")
}

async fn ask_grpc(client: &Client, key: &str, ask: &Ask) -> Answer<Reply> {
    use kv::client::Outcome::{Committed, Rejected, Unknown};
    let key = key.to_owned();
    let done = match ask {
        Ask::Get => {
            return match client.get(key, Consistency::Linearizable).await {
                Ok(found) => {
                    let text = found.map(|found| text(&found.value));
                    Answer::Done(Reply::Found(text))
                }
                Err(_) => Answer::Failed,
            };
        }
        Ask::CompareAndSet { expected, value } => {
            let expected = match expected {
                Some(value) => Expected::Value(Bytes::from(value.clone())),
                None => Expected::Absent,
            };
            let swap = client.compare_and_set(key, expected, value.clone());
            return match swap.await {
                Committed(Swap::Stored(_)) => Answer::Done(Reply::Done),
                Committed(Swap::Refused(_)) => Answer::Done(Reply::Refused),
                Rejected(_) => Answer::Failed,
                Unknown(_) => Answer::Unknown,
            };
        }
        Ask::Put(value) => client.put(key, value.clone(), Expiry::Never).await.map(drop),
        Ask::Append(value) => client.append(key, value.clone()).await.map(drop),
        Ask::Delete => client.delete(vec![key.into()]).await.map(drop),
    };
    match done {
        Committed(()) => Answer::Done(Reply::Done),
        Rejected(_) => Answer::Failed,
        Unknown(_) => Answer::Unknown,
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A Redis client that fails over to another node when its own does not reply.
pub(crate) struct Redis {
    name: String,
    urls: Vec<String>,
    at: usize,
    connection: Option<MultiplexedConnection>,
}

impl Redis {
    pub(crate) fn new(name: &str, urls: Vec<String>, at: usize) -> Self {
        Self { name: name.to_owned(), urls, at, connection: None }
    }

    /// A client of all nodes, which tries the `nth` first.
    pub(crate) fn of(cluster: &Cluster, name: &str, nth: usize) -> Self {
        let urls = (0..cluster.len()).map(|at| cluster.resp_url(at)).collect();
        Self::new(name, urls, nth % cluster.len())
    }

    async fn ask(&mut self, key: &str, ask: &Ask, token: Option<&str>) -> Answer<Reply> {
        let mut command = match (token, ask) {
            (Some(token), ask) if !matches!(ask, Ask::Get) => {
                let mut once = redis::cmd("KONTIKI.ONCE");
                once.arg(token);
                once
            }
            _ => redis::Cmd::new(),
        };
        match ask {
            Ask::Get => command.arg("GET").arg(key),
            Ask::Put(value) => command.arg("SET").arg(key).arg(value),
            Ask::Append(value) => command.arg("APPEND").arg(key).arg(value),
            Ask::Delete => command.arg("DEL").arg(key),
            Ask::CompareAndSet { .. } => unreachable!("asked of gRPC only"),
        };
        if let Ask::Get = ask {
            return self.run(&command).await.map_done(Reply::Found);
        }
        let reply = self.run::<redis::Value>(&command).await;
        reply.map_done(|_| Reply::Done)
    }

    /// Runs one command.
    pub(crate) async fn run<T: FromRedisValue>(&mut self, command: &redis::Cmd) -> Answer<T> {
        let Ok(connection) = self.connect().await else {
            return Answer::Failed;
        };
        let answer = command.query_async(connection).await;
        self.judge(answer)
    }

    /// Runs a `MULTI`/`EXEC` transaction.
    pub(crate) async fn run_all<T: FromRedisValue>(
        &mut self,
        commands: &redis::Pipeline,
    ) -> Answer<T> {
        let Ok(connection) = self.connect().await else {
            return Answer::Failed;
        };
        let answer = commands.query_async(connection).await;
        self.judge(answer)
    }

    async fn connect(&mut self) -> Result<&mut MultiplexedConnection, RedisError> {
        if self.connection.is_none() {
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(ANSWER_MAX))
                .set_response_timeout(Some(ANSWER_MAX));
            let client = redis::Client::open(&*self.urls[self.at])?;
            let connected = client.get_multiplexed_async_connection_with_config(&config).await;
            match connected {
                Ok(connection) => self.connection = Some(connection),
                Err(error) => {
                    self.leave();
                    return Err(error);
                }
            }
        }
        Ok(self.connection.as_mut().expect("just made"))
    }

    fn judge<T>(&mut self, answer: Result<T, RedisError>) -> Answer<T> {
        match answer {
            Ok(value) => Answer::Done(value),
            Err(error) => match error.code() {
                // These errors guarantee that nothing was executed.
                Some("CLUSTERDOWN" | "TRYAGAIN" | "OOM") => {
                    self.leave();
                    Answer::Failed
                }
                // A node that is catching up refuses to queue a transaction's commands.
                Some("EXECABORT") if error.to_string().to_uppercase().contains("CLUSTERDOWN") => {
                    self.leave();
                    Answer::Failed
                }
                Some("UNKNOWN") => Answer::Unknown,
                Some(code) => panic!("an answer that has no place here, {code}: {error}"),
                None => {
                    self.leave();
                    Answer::Unknown
                }
            },
        }
    }

    fn leave(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.urls.len();
    }
}

impl<T> Answer<T> {
    pub(crate) const fn outcome(&self) -> Outcome {
        match self {
            Self::Done(_) => Outcome::Ok,
            Self::Failed => Outcome::Failed,
            Self::Unknown => Outcome::Unknown,
        }
    }

    pub(crate) fn map_done<U>(self, change: impl FnOnce(T) -> U) -> Answer<U> {
        match self {
            Self::Done(value) => Answer::Done(change(value)),
            Self::Failed => Answer::Failed,
            Self::Unknown => Answer::Unknown,
        }
    }
}

/// A minimal client of the line protocol.
pub(crate) struct Lines {
    addresses: Vec<String>,
    at: usize,
    stream: Option<BufReader<TcpStream>>,
}

impl Lines {
    pub(crate) const fn new(addresses: Vec<String>, at: usize) -> Self {
        Self { addresses, at, stream: None }
    }

    async fn ask(&mut self, key: &str, ask: &Ask) -> Answer<Reply> {
        let request = match ask {
            Ask::Get => format!("Get:{key}"),
            // Every written value ends with a newline, like those of the line protocol.
            Ask::Append(value) => format!("Put:{key}:{}", value.trim_end()),
            Ask::Delete => format!("Delete:{key}"),
            Ask::Put(_) | Ask::CompareAndSet { .. } => unreachable!("a line only adds"),
        };
        if self.stream.is_none() {
            let connected = timeout(ANSWER_MAX, TcpStream::connect(&*self.addresses[self.at]));
            let Ok(Ok(stream)) = connected.await else {
                self.leave();
                return Answer::Failed;
            };
            self.stream = Some(BufReader::new(stream));
        }
        let stream = self.stream.as_mut().expect("just made");
        if let Ok(Ok(lines)) = timeout(ANSWER_MAX, exchange(stream, &request)).await {
            self.judge(key, ask, &lines)
        } else {
            self.leave();
            Answer::Unknown
        }
    }

    fn judge(&mut self, key: &str, ask: &Ask, lines: &[String]) -> Answer<Reply> {
        if let Some(error) = lines.iter().find(|line| !line.contains(':')) {
            self.leave();
            return if error.contains("unknown") { Answer::Unknown } else { Answer::Failed };
        }
        if !matches!(ask, Ask::Get) {
            return Answer::Done(Reply::Done);
        }
        let values = lines.iter().map(|line| {
            let value = line.strip_prefix(key).and_then(|rest| rest.strip_prefix(':'));
            value.unwrap_or_else(|| panic!("{line:?} is no value of {key:?}"))
        });
        let text: String = values.flat_map(|value| [value, "\n"]).collect();
        Answer::Done(Reply::Found((!text.is_empty()).then_some(text)))
    }

    fn leave(&mut self) {
        self.stream = None;
        self.at = (self.at + 1) % self.addresses.len();
    }
}

/// Sends a line, then an empty line whose error marks the end of the first line's reply.
async fn exchange(stream: &mut BufReader<TcpStream>, line: &str) -> std::io::Result<Vec<String>> {
    stream.write_all(format!("{line}\n\n").as_bytes()).await?;
    let mut answers = Vec::new();
    loop {
        let mut answer = String::new();
        if stream.read_line(&mut answer).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        let answer = answer.trim_end();
        if answer.ends_with("it is empty") {
            return Ok(answers);
        }
        answers.push(answer.to_owned());
    }
}
