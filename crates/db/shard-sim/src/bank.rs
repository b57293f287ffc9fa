//! Transfers between accounts in different groups: the total stays constant, and no read sees half
//! of a transfer.

use core::time::Duration;

use kv_core::{Batch, Command, Reply, ReplyError, Transaction};

use crate::clients::{name, once};
use crate::coordinator::{Router, retry_until_reply};
use crate::{Shared, lock, rest};

/// Accounts start at zero, and may become negative.
const ACCOUNTS: u64 = 5;

/// The pause between two audits.
const AUDIT_PAUSE: Duration = Duration::from_millis(50);

fn account(number: u64) -> String {
    format!("account-{}", number % ACCOUNTS)
}

pub(crate) fn transaction(then: Vec<Command<'_>>) -> Command<'_> {
    Command::Transaction(Box::new(Transaction { then, ..Transaction::default() }))
}

/// A transaction that adds an amount to each key.
pub(crate) fn booking(amounts: &[(String, i64)]) -> Command<'_> {
    let increments =
        amounts.iter().map(|(key, by)| Command::Increment { key: key.as_bytes(), by: *by });
    transaction(increments.collect())
}

/// Transfers money until faults stop. Each transfer also increments the client's counter, so its
/// reply shows how many have run.
pub(crate) async fn transfer(world: Shared, client: usize) {
    lock(&world).busy += 1;
    let own = format!("teller-{client}");
    for nth in 1_i64.. {
        let (amounts, is_impatient) = {
            let mut world = lock(&world);
            if world.is_calm {
                break;
            }
            let from = world.prng.below(ACCOUNTS);
            let to = from + world.prng.range(1..ACCOUNTS);
            let amounts = [(account(from), -nth), (account(to), nth), (own.clone(), 1)];
            (amounts, world.prng.chance(1, 4))
        };
        let name = name(own.as_bytes(), nth.unsigned_abs(), None);
        let batch = once(name, booking(&amounts));
        if is_impatient {
            // A duplicate keeps running at a server that the client has given up on.
            let (router, batch) = (Router::anywhere(&world), batch.clone());
            let task = async move { drop(router.run(&batch).await) };
            lock(&world).background.push(Box::pin(task));
        }
        let called = lock(&world).now;
        let reply = retry_until_reply(&world, &batch).await;
        let mut world = lock(&world);
        world.record_operation(called, || {
            let [(from, _), (to, _), _] = &amounts;
            let request = format!("transfer {nth} from {from} to {to}");
            [format!("teller {client}"), request, "ok".to_owned()]
        });
        world.summary.writes += 1;
        for (key, by) in amounts {
            *world.sums.entry(key).or_default() += by;
        }
        match reply {
            Reply::Transaction(done) if done.replies.last() == Some(&Reply::Integer(nth)) => {}
            // It ran, its coordinator failed, and its keys have moved into one group since.
            Reply::Error(ReplyError::AnswerNotKept) => {}
            reply => world.violation = Some(format!("transfer {nth} of {own}: {reply:?}")),
        }
    }
    lock(&world).busy -= 1;
}

/// Reads all accounts atomically, until faults stop.
pub(crate) async fn audit(world: Shared) {
    let accounts: Vec<_> = (0..ACCOUNTS).map(account).collect();
    let reads = accounts.iter().map(|key| Command::Get { key: key.as_bytes() });
    let mut batch = Batch::new();
    batch.push(&transaction(reads.collect()));
    lock(&world).busy += 1;
    while !lock(&world).is_calm {
        let called = lock(&world).now;
        let reply = retry_until_reply(&world, &batch).await;
        let found = balances(&reply);
        let total = found.as_ref().map(|balances| balances.iter().sum::<i64>());
        let seen = || match (&found, total) {
            (Some(balances), Some(total)) => format!("{balances:?}, total {total}"),
            _ => format!("{reply:?}"),
        };
        let describe = || ["auditor".to_owned(), "read all accounts".to_owned(), seen()];
        lock(&world).record_operation(called, describe);
        if total != Some(0) {
            lock(&world).violation = Some(format!("the accounts must total 0, but are {}", seen()));
        }
        rest(&world, AUDIT_PAUSE).await;
    }
    lock(&world).busy -= 1;
}

pub(crate) fn balances(reply: &Reply) -> Option<Vec<i64>> {
    let Reply::Transaction(done) = reply else {
        return None;
    };
    let balances = done.replies.iter().map(|reply| match reply {
        Reply::Value(None) => Some(0),
        Reply::Value(Some(text)) => str::from_utf8(text).ok()?.parse::<i64>().ok(),
        _ => None,
    });
    balances.collect()
}
