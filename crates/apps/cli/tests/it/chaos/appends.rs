//! List-append transactions across slots: `MULTI` on lists, and scripts that also use a stream, a
//! sorted set and a hash as lists.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use redis::Value;
use stdx::Prng;

use super::clients::{Load, UNWATCHED};
use super::frontends::{Answer, Redis};
use super::history::Outcome;
use super::serializable::{self, Access, Transaction};
use crate::cluster::DEADLINE;

/// The types of the keys that are in use at a time.
const TYPES: [&str; 6] = ["list", "list", "list", "stream", "zset", "hash"];
const LISTS: u64 = 3;
/// How long keys are used: longer than most faults, so that one list spans a whole outage.
const KEY_PERIOD_NS: u64 = 10_000_000_000;

/// Appends `ARGV[i]` to `KEYS[i]`, or reads the key if that is empty. The position in a sorted set
/// or a hash is computed from a read, so a script that is not isolated loses or reorders elements.
const SCRIPT: &str = "
local call, results = redis.call, {}
for i, key in ipairs(KEYS) do
  local kind, element, list = key:match('%a+$'), ARGV[i], {}
  if element ~= '' then
    if kind == 'list' then call('RPUSH', key, element)
    elseif kind == 'stream' then call('XADD', key, '*', 'element', element)
    elseif kind == 'zset' then call('ZADD', key, call('ZCARD', key), element)
    else call('HSET', key, call('HLEN', key) + 1, element) end
  elseif kind == 'list' then list = call('LRANGE', key, 0, -1)
  elseif kind == 'zset' then list = call('ZRANGE', key, 0, -1)
  elseif kind == 'stream' then
    for at, entry in ipairs(call('XRANGE', key, '-', '+')) do list[at] = entry[2][2] end
  else
    local flat = call('HGETALL', key)
    for at = 1, #flat, 2 do list[tonumber(flat[at])] = flat[at + 1] end
  end
  results[i] = list
end
return results";

/// Runs random transactions until the load is over and one has committed. Clients with an odd
/// number send scripts.
pub(super) async fn append(
    load: Arc<Load>,
    mut redis: Redis,
    number: u64,
    mut prng: Prng,
) -> Vec<Transaction> {
    let (mut history, mut element) = (Vec::<Transaction>::new(), number << 32);
    let (is_script, keys) = (number % 2 == 1, TYPES.len() as u64);
    while !load.is_over() || history.iter().all(|it| it.outcome != Outcome::Ok) {
        let first = load.history.now_ns() / KEY_PERIOD_NS * keys;
        let accesses = Vec::from_iter((0..=prng.below(4)).map(|_| {
            let key = first + prng.below(if is_script { keys } else { LISTS });
            element += 1;
            if prng.chance(1, 2) {
                Access::Append(key, element)
            } else {
                Access::Read(key, Vec::new())
            }
        }));
        history.push(execute(&load, &mut redis, accesses, is_script).await);
        // A transaction costs as much as several single commands.
        load.pause(&mut prng, 4).await;
    }
    history
}

async fn execute(
    load: &Load,
    redis: &mut Redis,
    mut accesses: Vec<Access>,
    is_script: bool,
) -> Transaction {
    let (mut multi, mut names, mut elements) = (redis::pipe(), Vec::new(), Vec::new());
    for access @ (Access::Append(key, _) | Access::Read(key, _)) in &accesses {
        let name =
            format!("{UNWATCHED}{key}/{}", TYPES[usize::try_from(*key).unwrap() % TYPES.len()]);
        if let Access::Append(_, element) = access {
            multi.rpush(&name, element);
            elements.push(element.to_string());
        } else {
            multi.lrange(&name, 0, -1);
            elements.push(String::new());
        }
        names.push(name);
    }
    let start_ns = load.history.now_ns();
    let answer: Answer<Vec<Value>> = match (is_script, names.len()) {
        (true, count) => {
            redis.run(redis::cmd("EVAL").arg(SCRIPT).arg(count).arg(names).arg(elements)).await
        }
        (false, 1) => redis.run_all(&multi).await,
        (false, _) => redis.run_all(multi.atomic()).await,
    };
    let (end_ns, outcome) = (load.history.now_ns(), answer.outcome());
    if let Answer::Done(replies) = answer {
        assert_eq!(replies.len(), accesses.len(), "{accesses:?}: {replies:?}");
        for (access, reply) in accesses.iter_mut().zip(replies) {
            if let Access::Read(_, list) = access {
                *list = redis::from_redis_value(reply).expect("a list of numbers");
            }
        }
    }
    Transaction { start_ns, end_ns, outcome, accesses }
}

/// Reads every key, writes the history to a file and checks it. Returns a summary in prose.
pub(super) async fn check(
    load: &Load,
    mut redis: Redis,
    mut history: Vec<Transaction>,
    file: &Path,
) -> String {
    let count = |outcome| history.iter().filter(|it| it.outcome == outcome).count();
    let [ok, failed, unknown] = [Outcome::Ok, Outcome::Failed, Outcome::Unknown].map(count);
    let accesses = history.iter().flat_map(|it| &it.accesses);
    let keys =
        BTreeSet::from_iter(accesses.map(|(Access::Append(key, _) | Access::Read(key, _))| *key));
    for key in keys {
        let (began, mut outcome) = (Instant::now(), Outcome::Failed);
        while outcome != Outcome::Ok {
            assert!(began.elapsed() < DEADLINE, "list {key} cannot be read at the end");
            let read = execute(load, &mut redis, vec![Access::Read(key, Vec::new())], true).await;
            outcome = read.outcome;
            history.push(read);
        }
    }
    let line = |at: usize| serde_json::to_string(&history[at]).unwrap();
    let mut file = BufWriter::new(File::create(file).unwrap());
    (0..history.len()).for_each(|at| writeln!(file, "{}", line(at)).unwrap());
    file.flush().unwrap();
    if let Err((kind, involved)) = serializable::check(&history) {
        let involved = Vec::from_iter(involved.into_iter().map(line)).join("\n");
        panic!("not strictly serializable, {kind}:\n{involved}");
    }
    format!("List-append transactions: {ok} committed, {failed} not executed, {unknown} unknown.")
}
