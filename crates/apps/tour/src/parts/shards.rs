//! Clients transfer money between accounts while slots migrate to new shards, and while all nodes
//! are killed and restarted. The balances must equal the clients' own bookkeeping.

use anyhow::{Context as _, Result};
use cli_base::counted::counted;
use kv_client::client::{Client, Consistency, Operation, TxnRequest, operation};
use kv_proto::kv::v1::IncrementRequest;
use stdx::Prng;

use crate::cluster::{Cluster, NODES};
use crate::load::{CLIENTS, Load, Workload};
use crate::parts::Tour;

const ACCOUNTS: usize = 50;
const OPENING_BALANCE: i64 = 1_000;
const AMOUNT_MAX: u64 = 20;

/// The transfers between one event and the next.
const TRANSFERS: u64 = 60;

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let mut cluster = Cluster::start(shell).await?;
    let client = cluster.client()?;
    add(&client, (0..ACCOUNTS).map(|account| (account, OPENING_BALANCE))).await?;
    let mut load = Load::start(|number| Ok(Teller::new(cluster.client()?, number)))?;
    load.advance(TRANSFERS).await?;
    report.step(format!("{CLIENTS} clients transfer money between {ACCOUNTS} accounts."));

    let before = load.rounds();
    shell.run(&format!("shard join 2 --count 2 --endpoint {}", cluster.endpoint())).await?;
    let transfers = counted(load.rounds() - before, "transfer");
    let groups = client.shards(None).await.committed()?.groups;
    let moved = groups.iter().filter(|group| group.id > 1).flat_map(|group| &group.slots);
    let slots = counted(moved.map(|range| u64::from(range.last - range.first + 1)).sum(), "slot");
    report.step(format!("Added 2 shards. {slots} migrated to them during {transfers}."));
    load.advance(TRANSFERS).await?;

    (1..=NODES).for_each(|id| cluster.kill(id));
    cluster.start_all().await?;
    report
        .step(format!("Killed all {NODES} nodes amid cross-shard transfers, and restarted them."));
    load.advance(TRANSFERS).await?;
    let tellers = load.stop().await?;

    if plants_fault {
        add(&client, [(0, -1)]).await?;
        report.planted("withdrew money without depositing it.");
    }
    let (mut total, mut expected_total, mut wrong) = (0, 0, 0);
    for account in 0..ACCOUNTS {
        let found = balance(&client, account).await?;
        let change: i64 = tellers.iter().map(|teller| teller.changes[account]).sum();
        total += found;
        expected_total += OPENING_BALANCE;
        wrong += u64::from(found != OPENING_BALANCE + change);
    }
    report
        .check(total == expected_total, format!("the total was {expected_total}, and is {total}"));
    let transfers = counted(tellers.iter().map(|teller| teller.transfers).sum(), "transfer");
    report.check(
        wrong == 0,
        format!("{wrong} of {ACCOUNTS} balances differ from the clients' records of {transfers}"),
    );
    Ok(())
}

/// A client that transfers random amounts, and keeps its own books.
#[derive(Debug)]
struct Teller {
    client: Client,
    prng: Prng,
    transfers: u64,
    /// The sum of this client's transfers, for each account.
    changes: [i64; ACCOUNTS],
}

impl Teller {
    const fn new(client: Client, seed: u64) -> Self {
        Self { client, prng: Prng::from_seed(seed), transfers: 0, changes: [0; ACCOUNTS] }
    }
}

impl Workload for Teller {
    async fn round(&mut self) -> Result<()> {
        let source = self.prng.index(ACCOUNTS);
        let target = (source + 1 + self.prng.index(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = i64::try_from(1 + self.prng.below(AMOUNT_MAX))?;
        add(&self.client, [(source, -amount), (target, amount)]).await?;
        self.changes[source] -= amount;
        self.changes[target] += amount;
        self.transfers += 1;
        Ok(())
    }
}

/// Adds amounts to accounts in one transaction. The client retries it with an idempotency key, so
/// it takes effect once, also across a restart.
async fn add(client: &Client, amounts: impl IntoIterator<Item = (usize, i64)>) -> Result<()> {
    let increment = |(account, by)| {
        let request = IncrementRequest { key: key(account).into(), by, fence: None, once: None };
        Operation { operation: Some(operation::Operation::Increment(request)) }
    };
    let success = amounts.into_iter().map(increment).collect();
    let outcome = client.txn(TxnRequest { success, ..TxnRequest::default() }).await;
    outcome.committed().map(drop).context("a transaction failed")
}

/// The balance of an account; zero if the account is lost.
async fn balance(client: &Client, account: usize) -> Result<i64> {
    let Some(found) = client.get(key(account), Consistency::Linearizable).await? else {
        return Ok(0);
    };
    Ok(str::from_utf8(&found.value)?.parse()?)
}

fn key(account: usize) -> String {
    format!("account/{account}")
}
