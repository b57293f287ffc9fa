//! Pipelining clients, checked against a sequential model.
//!
//! Each client owns a few keys, so it knows every reply. Some of its transactions also increment a
//! key that all clients share; groups then refuse them while later commands of the same pipeline
//! would be admitted. A command whose error promises "not executed" is left out of the model, so a
//! false promise shows in later replies.

use futures_util::future::join;
use kv_core::{
    AppendReturning, Batch, Command, MapTable, Reply, ReplyError, StateMachine, Transaction,
};
use shard_core::{Order, is_shareable, route, route_shared};
use stdx::Prng;

use crate::coordinator::Router;
use crate::{Planted, Shared, lock, turn};

/// Keys per client, and commands per pipeline at most.
const KEYS: usize = 4;
const PIPELINE_MAX: usize = 10;

/// The commands that a pipeline in strict order sometimes adds.
const WINDOW: usize = 24;

/// The keys that clients contend for.
const SHARED: [&[u8]; 3] = [b"shared-a", b"shared-b", b"shared-c"];

pub(crate) async fn pipeline(world: Shared, client: usize) {
    lock(&world).busy += 1;
    let mut prng = Prng::from_seed(lock(&world).prng.next_u64());
    let order = [Order::PerKey, Order::PerKey, Order::Strict][client % 3];
    // After an unknown outcome the client's keys may change at any time, so it takes new ones.
    for generation in 0_u64.. {
        let tag = ["", "{shared-a}", "{shared-b}"][prng.index(3)];
        let keys: Vec<_> = (0..KEYS)
            .map(|nth| format!("{tag}pipe-{client}-{generation}-{nth}").into_bytes())
            .collect();
        let mut model = (StateMachine::default(), MapTable::default());
        while !lock(&world).is_calm {
            turn().await;
            let count = 1 + prng.index(PIPELINE_MAX);
            let mut commands: Vec<_> = (0..count).map(|_| draw(&mut prng, &keys)).collect();
            if order == Order::Strict && prng.chance(1, 4) {
                // Only long runs are combined across groups.
                let run = keys.iter().map(Vec::as_slice).cycle().take(4 * KEYS);
                let (value, returning) = (&b"+"[..], AppendReturning::NewLength);
                commands.extend(run.clone().map(|key| Command::Append { key, value, returning }));
                commands.extend(run.map(|key| Command::Get { key }));
            } else if order == Order::Strict && prng.chance(1, 3) {
                // A window of reads, writes and transactions, which all join one transaction.
                let mixed = core::iter::repeat_with(|| draw(&mut prng, &keys));
                commands.extend(mixed.filter(is_shareable).take(WINDOW));
            }
            let replies = send(&world, &commands, order).await;
            match check(&mut model, &commands, replies) {
                Ok(Some(executed)) => lock(&world).summary.writes += executed,
                Ok(None) => break,
                Err(why) => lock(&world).violation = Some(format!("client {client}: {why}")),
            }
        }
        if lock(&world).is_calm {
            break;
        }
    }
    lock(&world).busy -= 1;
}

fn draw<'a>(prng: &mut Prng, keys: &'a [Vec<u8>]) -> Command<'a> {
    let [key, other] = [(); 2].map(|()| &*keys[prng.index(KEYS)]);
    let value = &b"0123456789"[prng.index(10)..][..1];
    let append = Command::Append { key, value, returning: AppendReturning::NewLength };
    let rename = Command::Rename { source: key, target: other, only_if_absent: prng.chance(1, 2) };
    let contend = Command::Increment { key: SHARED[prng.index(SHARED.len())], by: 1 };
    let transaction =
        |then| Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }));
    match prng.below(14) {
        0..3 => Command::Get { key },
        3..7 => append,
        7 if prng.chance(1, 3) => Command::GetDelete { key },
        7 => Command::Delete { keys: vec![key, other] },
        8 => Command::MultiPut {
            pairs: vec![(key, value), (other, value)],
            only_if_none_exists: prng.chance(1, 3),
        },
        9 => transaction(vec![Command::Get { key }, Command::Get { key: other }]),
        10 => transaction(vec![append, rename, Command::Get { key: other }]),
        _ => transaction(vec![append, contend]),
    }
}

async fn send(world: &Shared, commands: &[Command<'_>], order: Order) -> Option<Vec<Reply>> {
    let router = Router::anywhere(world);
    let run = async |commands: &[Command<'_>]| {
        let mut batch = Batch::new();
        commands.iter().for_each(|command| batch.push(command));
        if order == Order::Strict
            && commands.iter().all(is_shareable)
            && !batch.is_read_only()
            && let Some(replies) =
                route_shared(&router, core::slice::from_ref(&batch)).await.ok()?
        {
            return Some(replies.concat());
        }
        route(&router, &batch, order).await.ok()
    };
    if lock(world).settings.planted == Some(Planted::PipelineReordered) {
        let (first, rest) = commands.split_at(1);
        let (first, rest) = join(run(first), run(rest)).await;
        return Some([first?, rest?].concat());
    }
    run(commands).await
}

/// Compares replies with the model. Returns how many commands ran, or `None` if that is unknown.
fn check(
    (machine, table): &mut (StateMachine, MapTable),
    commands: &[Command<'_>],
    replies: Option<Vec<Reply>>,
) -> Result<Option<u64>, String> {
    let Some(replies) = replies else {
        return Ok(None);
    };
    let mut executed = 0;
    for (nth, (command, reply)) in commands.iter().zip(&replies).enumerate() {
        match reply {
            Reply::Error(ReplyError::Undecided) => return Ok(None),
            Reply::Error(ReplyError::NotReached | ReplyError::Held | ReplyError::Elsewhere) => {
                continue;
            }
            _ => executed += 1,
        }
        let Ok(mut expected) = machine.execute(table, command, true);
        // Other clients change the shared counter too.
        if let (Command::Transaction(asked), Reply::Transaction(got), Reply::Transaction(wanted)) =
            (command, reply, &mut expected)
            && matches!(asked.then[1], Command::Increment { .. })
        {
            wanted.replies[1] = got.replies[1].clone();
        }
        if *reply != expected {
            return Err(format!(
                "command {nth} of {commands:?} should return {expected:?}: {replies:?}"
            ));
        }
    }
    Ok(Some(executed))
}
