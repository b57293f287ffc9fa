//! Sends each step to a random node, and compares the replies with the model's.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;

use bytes::Bytes;
use kv_proto::kv::v1 as pb;
use pb::operation::Operation;
use resp::Value;
use stdx::Prng;
use testkit::Redis;
use tokio::sync::watch;

use super::deployment::{Connection, Deployment, Shape};
use super::expect::{Expect, brief, bulk_of, is_error};
use super::generator::{KEYS, Pipeline};
use super::grpc_checker::LockCall;
use super::model::Model;
use super::session::Session;
use super::table::{CommandTable, Request, words};

/// Steps that a failure message shows.
const HISTORY_MAX: usize = 4;

/// Interruptions that one run tolerates.
const INTERRUPTIONS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Resp(Pipeline),
    /// The header of a RESP request with too many arguments, which ends its connection.
    TooManyArguments(usize),
    Lines(Vec<Bytes>),
    Unary(Operation),
    Batch(Vec<Operation>),
    /// Batches in one call of `Pipeline`.
    Stream(Vec<Vec<Operation>>),
    Lock(LockCall),
    /// `SET` and `GET` of the service `Classic`.
    Classic(&'static str, &'static str),
}

/// An election interrupted a step, as it may on a busy machine, so the model's state is unknown.
///
/// The step is repeated on an empty keyspace, so an error that has another cause still fails the
/// test. The simulator checks what happens under faults.
#[derive(Debug)]
pub(super) struct Interrupted;

pub(super) type Checked = Result<(), Interrupted>;

struct Client {
    connection: Connection,
    user: &'static str,
}

/// A real Redis that gets every portable pipeline.
struct Mirror {
    /// RESP2 and RESP3.
    connections: [Connection; 2],
    /// Whether it has missed a step.
    is_stale: bool,
    _server: Redis,
}

pub(super) struct Checker<'a> {
    pub(super) deployment: &'a Deployment,
    pub(super) model: Model,
    pub(super) table: CommandTable,
    /// The prefix of failure messages.
    pub(super) context: String,
    /// Counts the steps as they start.
    pub(super) steps: watch::Sender<usize>,
    prng: Prng,
    clients: Vec<Client>,
    mirror: Option<Mirror>,
    history: VecDeque<Step>,
    interruptions: usize,
}

impl<'a> Checker<'a> {
    pub(super) async fn new(deployment: &'a Deployment, seed: u64) -> Self {
        let mut clients = connect(deployment).await;
        let reply = succeed(&mut clients[0].connection, "COMMAND").await;
        let mut mirror = None;
        if let Some(server) = Redis::start() {
            let resp2 = Connection::open(server.address(), None).await;
            let mut resp3 = Connection::open(server.address(), None).await;
            succeed(&mut resp3, "HELLO 3").await;
            mirror = Some(Mirror { connections: [resp2, resp3], is_stale: false, _server: server });
        }
        Self {
            deployment,
            model: Model::new(matches!(deployment.shape, Shape::ThreeGroups(_))),
            table: CommandTable::new(&reply),
            context: format!("seed {seed}"),
            steps: watch::Sender::new(0),
            prng: Prng::from_seed(seed).split(),
            clients,
            mirror,
            history: VecDeque::new(),
            interruptions: 0,
        }
    }

    pub(super) async fn quit(mut self) {
        for client in &mut self.clients {
            succeed(&mut client.connection, "QUIT").await;
        }
    }

    pub(super) async fn check(&mut self, step: &Step) -> Checked {
        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(step.clone());
        self.steps.send_modify(|count| *count += 1);
        let node = self.prng.index(self.deployment.frontends.len());
        let checked = match step {
            Step::Resp(pipeline) => return self.check_resp(node, pipeline).await,
            Step::TooManyArguments(count) => {
                let address = self.deployment.frontends[node].resp.local_addr();
                let mut connection = Connection::open(address, self.deployment.tls.as_ref()).await;
                let expected = "-ERR Protocol error: invalid multibulk length\r\n".into();
                self.compare(step, &expected, &connection.announce(*count).await);
                Ok(())
            }
            Step::Lines(lines) => self.check_lines(node, lines).await,
            Step::Unary(operation) => self.check_unary(node, operation).await.map(drop),
            Step::Batch(operations) => self.check_batch(node, operations).await,
            Step::Stream(batches) => self.check_stream(node, batches).await,
            Step::Lock(call) => self.check_lock(node, call).await,
            Step::Classic(key, value) => self.check_classic(key, value).await,
        };
        self.mirror.iter_mut().for_each(|it| it.is_stale = true);
        checked
    }

    /// Compares the whole state with the model, through `KEYS`, `SCAN` and paged listings.
    pub(super) async fn audit(&mut self) -> Checked {
        let keys = KEYS.map(Bytes::from_static);
        let mut requests = vec![words("KEYS *"), words("DBSIZE")];
        requests.extend(keys.map(|key| vec!["PEXPIRETIME".into(), key]));
        let stored = self.model.records.keys().cloned();
        requests.push(words("MGET absent").into_iter().chain(stored).collect());
        let is_portable = self.model.records.len() < 1_000;
        self.check(&Step::Resp(Pipeline { requests, is_portable })).await?;
        self.audit_scan().await;
        let mut list = pb::ListRequest {
            limit: 2 + u32::try_from(self.model.records.len() / 3).unwrap(),
            ..Default::default()
        };
        loop {
            let node = self.prng.index(self.deployment.frontends.len());
            match self.check_unary(node, &Operation::List(list.clone())).await? {
                pb::operation_result::Result::List(page) if !page.next.is_empty() => {
                    list.after = page.next;
                }
                _ => return Ok(()),
            }
        }
    }

    /// A cursor is valid at every node.
    async fn audit_scan(&mut self) {
        let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
        let count = 5 + self.model.records.len() / 3;
        loop {
            let at = self.prng.index(self.clients.len());
            let script = format!("SCAN {cursor} COUNT {count}");
            let reply = succeed(&mut self.clients[at].connection, &script).await;
            let Value::Array(page) = &reply else {
                self.fail(&script, &"a page", &reply);
            };
            let [Value::Bulk(next), Value::Array(keys)] = &page[..] else {
                self.fail(&script, &"a page", &reply);
            };
            found.extend(keys.iter().filter_map(bulk_of).cloned());
            cursor = String::from_utf8(next.to_vec()).unwrap();
            if cursor == "0" {
                break;
            }
        }
        let expected: BTreeSet<_> = self.model.records.keys().cloned().collect();
        self.compare(&"a whole scan", &expected, &found);
    }

    /// Starts again after an interruption, which may have left a transaction open.
    pub(super) async fn recover(&mut self) {
        self.interruptions += 1;
        assert!(
            self.interruptions <= INTERRUPTIONS_MAX,
            "{}: too many interruptions, last in {}",
            self.context,
            brief(&self.history.back())
        );
        self.clients = connect(self.deployment).await;
        self.reset().await;
    }

    /// Empties the cluster and the model, and frees the generator's lock.
    pub(super) async fn reset(&mut self) {
        for _ in 0..INTERRUPTIONS_MAX {
            let flush = [words("FLUSHALL")];
            let replies = self.clients[0].connection.pipeline(&flush).await;
            if Expect::OK.allows(&replies[0]) && self.free_lock().await {
                self.model.clear();
                self.mirror.iter_mut().for_each(|it| it.is_stale = true);
                return;
            }
        }
        panic!("{}: cannot empty the cluster", self.context);
    }

    async fn check_resp(&mut self, node: usize, pipeline: &Pipeline) -> Checked {
        let (requests, version) = (&pipeline.requests, self.prng.index(2));
        let mut theirs = Vec::new();
        if let Some(mirror) = &mut self.mirror {
            if pipeline.is_portable {
                mirror.catch_up(&self.model).await;
                theirs = mirror.connections[version].pipeline(requests).await;
            }
            mirror.is_stale = !pipeline.is_portable;
        }
        let client = &mut self.clients[2 * node + version];
        let ours = client.connection.pipeline(requests).await;
        if ours.iter().any(is_interruption) {
            return Err(Interrupted);
        }
        let user = client.user;
        let mut session = Session::new(&mut self.model, &self.table, user);
        let expected = requests.iter().zip(&ours);
        let expected: Vec<_> = expected.map(|(it, found)| session.run(it, found)).collect();
        for (server, replies) in [("Kontiki", ours), ("Redis", theirs)] {
            let mut pairs = expected.iter().zip(&replies);
            if let Some(at) = pairs.position(|(expected, found)| !expected.allows(found)) {
                let request = (server, user, at, &requests[at]);
                self.fail(&request, &expected[at], &replies[at]);
            }
        }
        Ok(())
    }

    async fn check_lines(&mut self, node: usize, lines: &[Bytes]) -> Checked {
        let address = self.deployment.frontends[node].line.local_addr();
        let mut connection = Connection::open(address, self.deployment.tls.as_ref()).await;
        let mut found = connection.lines(lines).await;
        for error in found.iter_mut().filter(|it| it.starts_with(b"ERR line ")) {
            let text = String::from_utf8_lossy(error).into_owned();
            if text.contains("the outcome is unknown") || text.contains("try another") {
                return Err(Interrupted);
            }
            error.truncate(text.find(',').unwrap());
        }
        let expected = lines.iter().enumerate().flat_map(|(at, line)| {
            let error = || vec![format!("ERR line {}", at + 1).into()];
            self.model.run_line(line).unwrap_or_else(error)
        });
        let expected: Vec<Bytes> = expected.collect();
        self.compare(&"the lines", &expected, &found);
        Ok(())
    }

    pub(super) fn compare<T: Debug + PartialEq>(
        &self,
        request: &impl Debug,
        expected: &T,
        found: &T,
    ) {
        if expected != found {
            self.fail(request, expected, found);
        }
    }

    fn fail(&self, request: &impl Debug, expected: &impl Debug, found: &impl Debug) -> ! {
        let history: Vec<_> = self.history.iter().map(brief).collect();
        panic!(
            "{}, {:?}\n request: {}\nexpected: {}\n   found: {}\nthe last steps:\n{}",
            self.context,
            self.deployment.shape,
            brief(request),
            brief(expected),
            brief(found),
            history.join("\n"),
        );
    }
}

/// Connects to every node with both protocol versions, and as two users.
async fn connect(deployment: &Deployment) -> Vec<Client> {
    let mut clients = Vec::new();
    for (at, frontends) in deployment.frontends.iter().enumerate() {
        for version in [2, 3] {
            let address = frontends.resp.local_addr();
            let mut connection = Connection::open(address, deployment.tls.as_ref()).await;
            let user = ["default", "ann"][(at + version) % 2];
            // Another node learns of a new user only after a moment.
            if version == 2 {
                succeed(&mut connection, "ACL SETUSER ann on nopass ~* &* +@all").await;
            }
            let script = format!("READONLY|RESET|AUTH {user} any|HELLO {version}");
            succeed(&mut connection, &script).await;
            clients.push(Client { connection, user });
        }
    }
    clients
}

impl Mirror {
    /// Copies the model's keys if steps were missed.
    async fn catch_up(&mut self, model: &Model) {
        if !self.is_stale {
            return;
        }
        let mut requests = vec![words("FLUSHALL")];
        for (key, record) in &model.records {
            let mut set: Request = vec!["SET".into(), key.clone(), record.value.clone()];
            set.extend(record.deadline_ms.iter().flat_map(|it| words(&format!("PXAT {it}"))));
            requests.push(set);
        }
        let replies = self.connections[0].pipeline(&requests).await;
        assert!(replies.iter().all(|it| Expect::OK.allows(it)), "{replies:?}");
    }
}

/// Without a leader, a node also cannot confirm its users, and refuses requests after a second.
fn is_interruption(reply: &Value) -> bool {
    is_error(reply, "UNKNOWN") || is_error(reply, "CLUSTERDOWN")
}

/// Runs idempotent commands, separated by `|`, none of which may fail. Returns the last reply.
async fn succeed(connection: &mut Connection, script: &str) -> Value {
    let requests: Vec<_> = script.split('|').map(words).collect();
    let mut replies = connection.pipeline(&requests).await;
    for _ in 0..INTERRUPTIONS_MAX {
        if replies.iter().any(is_interruption) {
            replies = connection.pipeline(&requests).await;
        }
    }
    let is_success = replies.iter().all(|it| Expect::Success.allows(it));
    assert!(is_success, "{script}: {}", brief(&replies));
    replies.pop().unwrap()
}
