//! Requests on both sides of every limit that one client can reach. The model knows the documented
//! limits; the internal ones, at which pipelines are split, must be invisible.

use bytes::Bytes;
use kv_proto::kv::v1 as pb;
use pb::operation::Operation;

use super::checker::Step;
use super::commands::FLOAT_BYTES_MAX;
use super::generator::Pipeline;
use super::grpc_checker::{LOCK_HOUR_MS, acquire};
use super::grpc_generator::{append, get, put, wrapped};
use super::grpc_model::{OPERATIONS_MAX, PAGE_ENTRIES_MAX};
use super::line::LINE_BYTES_MAX;
use super::model::{
    KEY_BYTES_MAX, LOCK_NAME_BYTES_MAX, MIB, OWNER_BYTES_MAX, TOKEN_BYTES_MAX, VALUE_BYTES_MAX,
    now_ms,
};
use super::session::{QUEUED_MAX, READ_KEYS_MAX, WATCHED_MAX, encoded_bytes};
use super::table::{Request, words};

/// Arguments of a RESP request.
const ARGUMENTS_MAX: usize = 1 << 20;

/// A limit, and the steps for a size near it. They start on an empty keyspace.
pub(super) type Limit = (&'static str, usize, fn(usize) -> Vec<Step>);

/// Limits that take little time to reach.
pub(super) const SMALL: [Limit; 15] = [
    ("bytes of a key", KEY_BYTES_MAX, key_bytes),
    ("bytes of a key, at least 1 except in RESP", 0, key_bytes),
    ("bytes of an idempotency key", TOKEN_BYTES_MAX, token_bytes),
    ("bytes of a lock's name", LOCK_NAME_BYTES_MAX, lock_name_bytes),
    ("bytes of a lock's owner", OWNER_BYTES_MAX, owner_bytes),
    ("the shortest TTL of a lock", 99, lock_ttl),
    ("the longest TTL of a lock", 86_400_000, lock_ttl),
    ("consistency levels", 3, consistency_level),
    ("bytes of a float", FLOAT_BYTES_MAX, float_bytes),
    ("many watched keys", 1_024, watched_keys),
    ("bytes of watched keys", 2 * MIB, watched_bytes),
    ("entries of a page", PAGE_ENTRIES_MAX, page_entries),
    ("reads in a batch of writes", 16, reads_after_a_write),
    ("reads of one view", 256, reads_after_a_write),
    ("queued replies of a line client", 500, line_replies),
];

/// Limits of a MiB, or of thousands of commands.
pub(super) const MEDIUM: [Limit; 6] = [
    ("commands in a batch", 4_096, batch_commands),
    ("bytes of a batch, and of buffered replies", MIB / 2, value_bytes),
    ("bytes of a saved reply", MIB, saved_bytes),
    ("bytes of a page", MIB, page_bytes),
    ("bytes of a line", LINE_BYTES_MAX, line_bytes),
    ("operations of a call", OPERATIONS_MAX, operations),
];

/// Limits of 16 MiB or more, or of tens of thousands of keys.
pub(super) const LARGE: [Limit; 4] = [
    ("watched keys", WATCHED_MAX, watched_keys),
    ("bytes of a value", VALUE_BYTES_MAX, value_bytes),
    ("bytes of a value that grows", VALUE_BYTES_MAX, grown_bytes),
    ("bytes of a write, beyond a log entry", 17 * MIB, write_bytes),
];

/// Limits that take seconds each, and are left to long runs.
pub(super) const HUGE: [Limit; 7] = [
    ("bytes of a transaction, beyond a log entry", 17 * MIB, transaction_bytes),
    ("bytes that a transaction reads", 32 * MIB, read_bytes),
    ("commands of a transaction", QUEUED_MAX, queued_commands),
    ("keys of a read", READ_KEYS_MAX, read_keys),
    ("arguments of a request", ARGUMENTS_MAX, arguments),
    ("bytes of a long request", 64 * MIB, request_bytes),
    ("cells of LCS's table, in rows of 2", (1 << 23) - 1, lcs_bytes),
];

fn filler(bytes: usize) -> Bytes {
    vec![b'x'; bytes].into()
}

fn numbered(count: usize) -> impl Iterator<Item = Bytes> {
    (0..count).map(|nth| format!("k{nth}").into())
}

/// Commands separated by `|`, in which `$` stands for `arguments`.
fn requests(script: &str, arguments: &[Bytes]) -> Vec<Request> {
    let expand = |word: Bytes| match &word[..] {
        b"$" => arguments.to_vec(),
        _ => vec![word],
    };
    let request = |text| words(text).into_iter().flat_map(expand).collect();
    script.split('|').map(request).collect()
}

const fn pipeline(requests: Vec<Request>) -> Step {
    Step::Resp(Pipeline { requests, is_portable: false })
}

fn script(script: &str, argument: Bytes) -> Step {
    pipeline(requests(script, &[argument]))
}

/// Lines separated by `|`, in which `$` stands for `argument`.
fn lines(script: &str, argument: &[u8]) -> Step {
    let line = |text: &str| text.split('$').map(str::as_bytes).collect::<Vec<_>>().join(argument);
    Step::Lines(script.split('|').map(|it| line(it).into()).collect())
}

fn txn(success: Vec<Operation>) -> Operation {
    Operation::Txn(pb::TxnRequest { success: wrapped(success), ..Default::default() })
}

fn list(prefix: Bytes, limit: usize) -> Operation {
    Operation::List(pb::ListRequest {
        prefix,
        limit: limit.try_into().unwrap(),
        ..Default::default()
    })
}

/// Each operation in a call of its own, then all in a batch, then in a transaction.
fn every_way(operations: Vec<Operation>) -> Vec<Step> {
    let mut steps: Vec<_> = operations.iter().cloned().map(Step::Unary).collect();
    steps.extend([Step::Batch(operations.clone()), Step::Unary(txn(operations))]);
    steps
}

fn key_bytes(size: usize) -> Vec<Step> {
    const COMMANDS: &str = "SET a 1|SET $ 1|GET $|MGET a $|EXISTS $ b|TTL $|INCR $|MSET b 2 $ 2\
        |MSETNX $ 3 c 3|RENAME $ c|RENAME a $|LCS b $|DEL $ b|DEL $";
    let key = filler(size);
    let mut steps = vec![
        script(COMMANDS, key.clone()),
        script(&format!("MULTI|{COMMANDS}|EXEC"), key.clone()),
        script("GET $|KEYS $|MULTI|GET $|EXEC", key.clone()),
        lines("Put:$:1|Get:$|Update:$:1:2|Get:$|Delete:$", &key),
    ];
    steps.extend(every_way(vec![
        Operation::Put(put(key.clone(), "1".into())),
        Operation::Get(get(key.clone())),
        Operation::Get(get("c".into())),
        list(key.clone(), 0),
        Operation::Delete(pb::DeleteRequest { keys: vec![key, "c".into()], ..Default::default() }),
    ]));
    steps
}

fn token_bytes(size: usize) -> Vec<Step> {
    let twice = "KONTIKI.ONCE $ MSETNX a 1 b 1|KONTIKI.ONCE $ MSETNX a 1 b 1";
    let append = Operation::Append(pb::AppendRequest {
        once: Some(pb::Once { session: vec![b's'; size].into(), ..Default::default() }),
        ..append("a".into(), "1".into())
    });
    vec![script(twice, filler(size)), Step::Batch(vec![append; 2])]
}

fn lock_name_bytes(size: usize) -> Vec<Step> {
    let commands = "KONTIKI.LOCK $ me 3600000|KONTIKI.FENCE $ 99 SET a 1|KONTIKI.UNLOCK $ 99\
        |KONTIKI.EXTEND $ 99 3600000";
    let fenced = Operation::Put(pb::PutRequest {
        fence: Some(pb::Fence { lock: filler(size), token: 99 }),
        ..put("a".into(), "1".into())
    });
    vec![
        script(commands, filler(size)),
        Step::Lock(acquire(filler(size), "me".into(), LOCK_HOUR_MS)),
        Step::Unary(fenced),
    ]
}

fn owner_bytes(size: usize) -> Vec<Step> {
    vec![
        script("KONTIKI.LOCK lock $ 3600000", filler(size)),
        Step::Lock(acquire("lock".into(), filler(size), LOCK_HOUR_MS)),
    ]
}

/// The locks may expire at once, so each has a name of its own.
fn lock_ttl(ttl_ms: usize) -> Vec<Step> {
    let name = |frontend| Bytes::from(format!("{frontend}-{ttl_ms}-{}", now_ms()));
    vec![
        script(&format!("KONTIKI.LOCK $ me {ttl_ms}"), name("resp")),
        Step::Lock(acquire(name("grpc"), "me".into(), ttl_ms as u64)),
    ]
}

/// The last known level is invalid too, because the reads give no staleness bound.
fn consistency_level(level: usize) -> Vec<Step> {
    let consistency = level.try_into().unwrap();
    let invalid_get = Operation::Get(pb::GetRequest { consistency, ..get("a".into()) });
    let invalid_list = Operation::List(pb::ListRequest { consistency, ..Default::default() });
    let valid_get = Operation::Get(get("a".into()));
    vec![
        Step::Unary(invalid_get.clone()),
        Step::Unary(invalid_list.clone()),
        Step::Batch(vec![valid_get.clone(), invalid_get, valid_get, invalid_list]),
    ]
}

fn float_bytes(size: usize) -> Vec<Step> {
    let float = format!("1.{}", "0".repeat(size - 2));
    vec![script("INCRBYFLOAT a $|SET b $|INCRBYFLOAT b 1", float.into())]
}

const WATCHING: &str = "WATCH $|MULTI|INCR a|EXEC|WATCH $|INCR k0|MULTI|INCR a|EXEC";

fn watched_keys(count: usize) -> Vec<Step> {
    let keys: Vec<_> = numbered(count).collect();
    vec![pipeline(requests(WATCHING, &keys))]
}

fn watched_bytes(size: usize) -> Vec<Step> {
    let mut keys = vec![Bytes::from("k0")];
    keys.extend((0..32).map(|nth| filler(KEY_BYTES_MAX - nth)));
    keys.push(filler(size - keys.iter().map(Bytes::len).sum::<usize>()));
    vec![pipeline(requests(WATCHING, &keys))]
}

fn page_entries(count: usize) -> Vec<Step> {
    let pairs: Vec<_> = numbered(count).flat_map(|key| [key, "1".into()]).collect();
    let mut steps = vec![pipeline(requests("MSET $", &pairs))];
    steps.extend(every_way(vec![list("k".into(), 0), list("k".into(), count)]));
    steps
}

fn reads_after_a_write(count: usize) -> Vec<Step> {
    let reads = "GET a|".repeat(count);
    vec![script(&format!("{reads}INCR a|{reads}INCR a|GET a"), Bytes::new())]
}

fn line_replies(count: usize) -> Vec<Step> {
    let values = "1\n".repeat(count);
    vec![script("SET a $", values.into()), lines("Get:a", b"")]
}

fn batch_commands(count: usize) -> Vec<Step> {
    let keys = || ["a", "b", "c", "d"].into_iter().cycle().take(count);
    let increments = keys().map(|key| vec!["INCR".into(), key.into()]);
    let puts = keys().map(|key| format!("Put:{key}:").into());
    vec![pipeline(increments.collect()), Step::Lines(puts.collect())]
}

fn value_bytes(size: usize) -> Vec<Step> {
    let value = filler(size);
    // Together they exceed a log entry, if the first is as long as a value can be.
    let puts = [("b", value.clone()), ("b", filler(MIB / 4))];
    let puts = puts.map(|(key, value)| Operation::Put(put(key.into(), value)));
    vec![
        script("SET b 1|SET a $|INCR b|GET a", value),
        // Only Redis commands read a longer string.
        Step::Unary(Operation::Get(get(if size > VALUE_BYTES_MAX { "b" } else { "a" }.into()))),
        script("DEL a", Bytes::new()),
        Step::Batch(puts.into()),
    ]
}

fn grown_bytes(size: usize) -> Vec<Step> {
    let shorter = |by: usize| format!("DEL a|SETRANGE a {} x", size - by - 1);
    vec![
        script(&format!("{}|STRLEN a", shorter(0)), Bytes::new()),
        script(&format!("{}|APPEND a x", shorter(3)), Bytes::new()),
        Step::Unary(Operation::Append(append("a".into(), "x".into()))),
        lines("Put:a:", b""),
        script("APPEND a x|STRLEN a|DEL a", Bytes::new()),
    ]
}

fn saved_bytes(size: usize) -> Vec<Step> {
    let transaction = "MULTI|INCR b|GET a|KONTIKI.ONCE second EXEC";
    let session = format!("third-{size}").into();
    let commands = format!(
        "SET a $|{transaction}|{transaction}|KONTIKI.ONCE first GETDEL a|KONTIKI.ONCE first GETDEL a"
    );
    let success = wrapped([
        Operation::Put(put("c".into(), filler(size))),
        Operation::Put(put("b".into(), "1".into())),
        Operation::Get(get("c".into())),
    ]);
    let once = Some(pb::Once { session, ..Default::default() });
    let call = Step::Unary(Operation::Txn(pb::TxnRequest { success, once, ..Default::default() }));
    vec![script(&commands, filler(size)), call.clone(), call]
}

fn page_bytes(size: usize) -> Vec<Step> {
    let mut steps = vec![script("MSET k0 $ k1 1 k2 2 k3 3", filler(size - 1))];
    steps.extend(every_way(vec![list("k".into(), 0)]));
    steps
}

fn line_bytes(size: usize) -> Vec<Step> {
    vec![lines("Put:a:$|Get:a", &filler(size - "Put:a:".len()))]
}

fn operations(count: usize) -> Vec<Step> {
    let keys = || ["a", "b", "c", "d"].into_iter().cycle().take(count);
    let puts: Vec<_> = keys().map(|key| Operation::Put(put(key.into(), "1".into()))).collect();
    let compares = keys().map(|key| pb::Compare { key: key.into(), ..Default::default() });
    let comparing =
        Operation::Txn(pb::TxnRequest { compare: compares.collect(), ..Default::default() });
    vec![Step::Batch(puts.clone()), Step::Unary(txn(puts)), Step::Unary(comparing)]
}

/// Pads the last argument of a request until it has `size` bytes on the wire.
fn padded(mut request: Request, size: usize) -> Request {
    for _ in 0..3 {
        let rest = encoded_bytes(&request) - request.pop().unwrap().len();
        request.push(filler(size - rest));
    }
    assert_eq!(encoded_bytes(&request), size);
    request
}

fn long_write(size: usize) -> Request {
    padded(requests("MSET a $ b x", &[filler(8 * MIB)]).remove(0), size)
}

fn write_bytes(size: usize) -> Vec<Step> {
    let after = requests("STRLEN a|STRLEN b|DEL a b", &[]);
    vec![pipeline([vec![long_write(size)], after].concat())]
}

fn transaction_bytes(size: usize) -> Vec<Step> {
    let after = requests("EXEC|STRLEN a|STRLEN b|DEL a b", &[]);
    vec![pipeline([vec![words("MULTI"), long_write(size)], after].concat())]
}

fn read_bytes(size: usize) -> Vec<Step> {
    let commands = "SET a $|MULTI|DEL c|GET a|GET a|GET a|GET b|DEL b|EXEC";
    let gets = ["a", "a", "a"].map(|key| Operation::Get(get(key.into())));
    vec![
        script("SET b $", filler(size - 24 * MIB)),
        script(commands, filler(8 * MIB)),
        Step::Unary(txn(gets.into())),
        script("DEL a b", Bytes::new()),
    ]
}

fn queued_commands(count: usize) -> Vec<Step> {
    let commands = "INCR a|INCR b|".repeat(count / 2) + &"INCR c|".repeat(count % 2);
    vec![script(&format!("MULTI|{commands}EXEC"), Bytes::new())]
}

fn read_keys(count: usize) -> Vec<Step> {
    let keys: Vec<_> = numbered(count).collect();
    let commands = "SET k7 1|EXISTS $|MULTI|MGET $|EXEC|MULTI|INCR k7|EXISTS $|EXEC";
    vec![pipeline(requests(commands, &keys))]
}

fn arguments(count: usize) -> Vec<Step> {
    if count > ARGUMENTS_MAX {
        return vec![Step::TooManyArguments(count)];
    }
    let keys = ["a", "b"].into_iter().cycle().take(count - 1);
    let keys: Vec<_> = keys.map(Bytes::from).collect();
    vec![pipeline(requests("SET a 1|DEL $", &keys))]
}

fn request_bytes(size: usize) -> Vec<Step> {
    let exists = requests("EXISTS $ a x", &vec![filler(15 * MIB); 4]).remove(0);
    vec![pipeline(vec![words("SET a 1"), padded(exists, size)])]
}

fn lcs_bytes(size: usize) -> Vec<Step> {
    vec![script("SET a $|SET b y|LCS a b LEN|DEL a", filler(size))]
}
