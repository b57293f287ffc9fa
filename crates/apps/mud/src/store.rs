//! The game's records, accounts and counters in the embedded geo store.

use bytes::Bytes;
use geo::Local;
use geo::actors::{Answer, Event, Operation, Refusal};
use mud_core::{Deal, PREFIX, Refused, Write};
use tokio::sync::mpsc;

/// Capacity of the change feed. On overflow, all records are read again.
const EVENTS_MAX: usize = 1 << 18;

/// The reason for a deal that the disk refused.
pub(crate) const CANNOT_SAVE: &str = "the server cannot save";

#[derive(Clone, Debug)]
pub(crate) struct WorldStore {
    local: Local,
}

impl WorldStore {
    pub(crate) const fn new(local: Local) -> Self {
        Self { local }
    }

    /// Returns all records, and a feed of later changes.
    pub(crate) async fn open(
        &self,
    ) -> Result<(Vec<(Bytes, Bytes)>, mpsc::Receiver<Event>), Refusal> {
        let events = self.local.watch(PREFIX, EVENTS_MAX).await?;
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let list = Operation::List(PREFIX.into(), after.take(), usize::MAX);
            let answers = self.local.run(vec![list]).await?;
            let Some(Answer::Entries(entries, more)) = answers.into_iter().next() else {
                return Ok((all, events));
            };
            all.extend(entries);
            match all.last() {
                Some((last, _)) if more => after = Some(last.clone()),
                _ => return Ok((all, events)),
            }
        }
    }

    /// Stores writes atomically and durably.
    pub(crate) async fn keep(&self, writes: &[Write]) -> Result<(), Refusal> {
        self.local.run(puts(writes)).await.map(drop)
    }

    /// Executes a deal atomically with its writes.
    pub(crate) async fn deal(&self, deal: &Deal, writes: &[Write]) -> Result<u64, Refused> {
        let answers = self.local.pay(|asks| {
            let mut operations = vec![operation(deal, asks)];
            operations.extend(puts(writes));
            operations
        });
        match answers.await {
            Ok(answers) => Ok(match answers.first() {
                Some(Answer::Balance(balance)) => balance.total,
                Some(Answer::Number(count)) => u64::try_from(*count).unwrap_or(0),
                _ => 0,
            }),
            Err(Refusal::Account(geo::AccountError::TooLittle(coins))) => {
                Err(Refused::TooLittle(coins))
            }
            Err(Refusal::Account(geo::AccountError::Elsewhere(coins))) => {
                Err(Refused::Elsewhere(coins))
            }
            // The error names paths, which players are not told.
            Err(Refusal::Disk(_)) => Err(Refused::Later(CANNOT_SAVE.to_owned())),
            Err(refusal) => Err(Refused::Later(refusal.to_string())),
        }
    }
}

fn puts(writes: &[Write]) -> Vec<Operation> {
    let put = |(key, value): &Write| {
        let value = value.clone().map(Bytes::from);
        Operation::Put(Bytes::from(key.clone()), value)
    };
    writes.iter().map(put).collect()
}

fn account(who: &str) -> Bytes {
    format!("{PREFIX}{who}").into()
}

fn operation(deal: &Deal, asks: bool) -> Operation {
    match deal {
        Deal::Look(who) => Operation::Balance(account(who)),
        Deal::Earn(who, amount) => Operation::Deposit(account(who), *amount),
        Deal::Pay(who, amount) => Operation::Spend(account(who), *amount, asks),
        Deal::Move { from, to, amount } => {
            Operation::Transfer(account(from), account(to), *amount, asks)
        }
        Deal::Work { problem, steps: 0 } => Operation::Count(account(problem)),
        Deal::Work { problem, steps } => {
            Operation::Add(account(problem), i64::try_from(*steps).unwrap_or(i64::MAX))
        }
    }
}
