//! The client commands, each of which connects to one actor.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use cli_base::{note, say};
use geo::proto as pb;
use geo::proto::store_time_client::StoreTimeClient;
use tonic::{Code, Request};

use super::{At, value};

/// The exit code of a lookup that finds nothing.
const NO: u8 = 1;

/// The flag of commands that are not idempotent by themselves.
#[derive(Args, Debug)]
struct Once {
    /// Execute the request once, however often it is repeated with this key within 24 hours
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
}

impl Once {
    fn request<T>(&self, at: &At, message: T) -> Result<Request<T>> {
        match &self.idempotency_key {
            Some(key) => at.answer(geo::idempotent(message, key)),
            None => Ok(Request::new(message)),
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    key: String,
    /// Print the value without a trailing newline
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    at: At,
}

pub(super) async fn get(args: GetArgs) -> Result<ExitCode> {
    let found = args.at.answer(args.at.client()?.get(args.key.clone()).await)?;
    let Some(value) = found else {
        note!("{:?} does not exist", args.key);
        return Ok(ExitCode::from(NO));
    };
    let mut out = io::stdout().lock();
    out.write_all(&value)?;
    if !args.raw {
        out.write_all(b"\n")?;
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    key: String,
    /// The value; `-` reads it from standard input
    #[arg(allow_hyphen_values = true)]
    value: String,
    #[command(flatten)]
    at: At,
}

pub(super) async fn put(args: PutArgs) -> Result<ExitCode> {
    let value = value(args.value)?;
    args.at.answer(args.at.client()?.put(args.key, value).await)?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct DelArgs {
    key: String,
    #[command(flatten)]
    at: At,
}

pub(super) async fn del(args: DelArgs) -> Result<ExitCode> {
    args.at.answer(args.at.client()?.delete(args.key).await)?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Key prefix; empty lists all keys
    #[arg(default_value = "")]
    prefix: String,
    /// Print keys without values
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    at: At,
}

/// Prints one key per line, followed by a tab and its value.
pub(super) async fn list(args: ListArgs) -> Result<ExitCode> {
    let client = args.at.client()?;
    let mut out = io::BufWriter::new(io::stdout().lock());
    let mut after = Bytes::new();
    loop {
        let page = client.list(args.prefix.clone(), after).await;
        let (entries, more) = args.at.answer(page)?;
        for (key, value) in &entries {
            if args.keys_only {
                writeln!(out, "{}", key.escape_ascii())?;
            } else {
                writeln!(out, "{}\t{}", key.escape_ascii(), value.escape_ascii())?;
            }
        }
        out.flush()?;
        match entries.last() {
            Some((last, _)) if more => after = last.clone(),
            _ => return Ok(ExitCode::SUCCESS),
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    /// Key prefix; empty watches all keys
    #[arg(default_value = "")]
    prefix: String,
    /// Skip the current contents and print only changes
    #[arg(long)]
    only_changes: bool,
    #[command(flatten)]
    at: At,
}

/// Prints one key per line, followed by a tab and its value. A deleted key has no value.
pub(super) async fn watch(args: WatchArgs) -> Result<ExitCode> {
    let request = pb::WatchRequest { prefix: args.prefix.into(), only_changes: args.only_changes };
    let events = args.at.stub()?.watch(request).await;
    let mut events = args.at.answer(events)?.into_inner();
    while let Some(event) = args.at.answer(events.message().await)? {
        if event.caught_up {
            continue;
        }
        let key = event.key.escape_ascii();
        let mut out = io::stdout().lock();
        if event.deleted {
            writeln!(out, "{key}")?;
        } else {
            writeln!(out, "{key}\t{}", event.value.escape_ascii())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct IncrArgs {
    counter: String,
    /// The increment; may be negative
    #[arg(default_value_t = 1, allow_hyphen_values = true)]
    amount: i64,
    #[command(flatten)]
    once: Once,
    #[command(flatten)]
    at: At,
}

pub(super) async fn incr(args: IncrArgs) -> Result<ExitCode> {
    let (counter, amount) = (args.counter.into(), args.amount);
    let mut stub = args.at.stub()?;
    let total = if amount == 0 {
        let count = stub.count(pb::CountRequest { counter }).await;
        args.at.answer(count)?.into_inner().total
    } else {
        let request = args.once.request(&args.at, pb::AddRequest { counter, amount })?;
        let added = stub.add(request).await;
        args.at.answer(added)?.into_inner().total
    };
    writeln!(io::stdout(), "{total}")?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    #[command(subcommand)]
    command: SetCommand,
}

#[derive(Debug, Subcommand)]
enum SetCommand {
    /// Add members.
    Add(ChangeArgs),
    /// Remove members.
    Remove(ChangeArgs),
    /// List the members.
    List {
        set: String,
        #[command(flatten)]
        at: At,
    },
}

#[derive(Args, Debug)]
struct ChangeArgs {
    set: String,
    #[arg(required = true)]
    members: Vec<String>,
    #[command(flatten)]
    at: At,
}

pub(super) async fn set(args: SetArgs) -> Result<ExitCode> {
    let (change, adds) = match args.command {
        SetCommand::Add(change) => (change, true),
        SetCommand::Remove(change) => (change, false),
        SetCommand::List { set, at } => return members(&at, set).await,
    };
    let members = change.members.into_iter().map(Into::into).collect();
    let (add, remove) = if adds { (members, Vec::new()) } else { (Vec::new(), members) };
    let request = pb::ChangeSetRequest {
        set: change.set.into(),
        add,
        remove,
        ..pb::ChangeSetRequest::default()
    };
    change.at.answer(change.at.stub()?.change_set(request).await)?;
    Ok(ExitCode::SUCCESS)
}

async fn members(at: &At, set: String) -> Result<ExitCode> {
    let mut stub = at.stub()?;
    let mut request = pb::MembersRequest { set: set.into(), ..pb::MembersRequest::default() };
    loop {
        let page = at.answer(stub.members(request.clone()).await)?.into_inner();
        for member in &page.members {
            writeln!(io::stdout(), "{}", member.escape_ascii())?;
        }
        match page.members.last() {
            Some(last) if page.more => request.after = last.clone(),
            _ => return Ok(ExitCode::SUCCESS),
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct AccountArgs {
    #[command(subcommand)]
    command: AccountCommand,
}

#[derive(Debug, Subcommand)]
enum AccountCommand {
    /// Show an account's balance and this region's escrow share.
    Show {
        account: String,
        #[command(flatten)]
        at: At,
    },
    /// Add coins to an account.
    Deposit {
        account: String,
        amount: u64,
        #[command(flatten)]
        once: Once,
        #[command(flatten)]
        at: At,
    },
    /// Spend coins. Exits with 1 if the balance is too low.
    Spend {
        account: String,
        amount: u64,
        #[command(flatten)]
        once: Once,
        #[command(flatten)]
        at: At,
    },
    /// Move coins to another account. Exits with 1 if the balance is too low.
    Transfer {
        source: String,
        target: String,
        amount: u64,
        #[command(flatten)]
        once: Once,
        #[command(flatten)]
        at: At,
    },
}

pub(super) async fn account(args: AccountArgs) -> Result<ExitCode> {
    let (at, outcome) = match args.command {
        AccountCommand::Show { account, at } => {
            let account = account.into();
            let outcome = at.stub()?.balance(pb::BalanceRequest { account }).await;
            (at, outcome)
        }
        AccountCommand::Deposit { account, amount, once, at } => {
            let account = account.into();
            let request = once.request(&at, pb::DepositRequest { account, amount })?;
            let outcome = at.stub()?.deposit(request).await;
            (at, outcome)
        }
        AccountCommand::Spend { account, amount, once, at } => {
            let account = account.into();
            let request = once.request(&at, pb::SpendRequest { account, amount })?;
            let outcome = at.stub()?.spend(request).await;
            (at, outcome)
        }
        AccountCommand::Transfer { source, target, amount, once, at } => {
            let (source, target) = (source.into(), target.into());
            let request = once.request(&at, pb::TransferRequest { source, target, amount })?;
            let outcome = at.stub()?.transfer(request).await;
            (at, outcome)
        }
    };
    if let Err(status) = &outcome
        && status.code() == Code::FailedPrecondition
    {
        note!("{}", status.message());
        return Ok(ExitCode::from(NO));
    }
    let pb::AccountResponse { total, here } = at.answer(outcome)?.into_inner();
    writeln!(io::stdout(), "{total}")?;
    if here < total {
        note!("{here} of it can be spent in this region immediately");
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct NamesArgs {
    /// The kind to list
    kind: Kind,
    #[command(flatten)]
    at: At,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Counters,
    Sets,
    Accounts,
}

/// Prints one name per line.
pub(super) async fn names(args: NamesArgs) -> Result<ExitCode> {
    let mut stub = args.at.stub()?;
    let mut request = pb::ListNamesRequest::default();
    request.set_kind(match args.kind {
        Kind::Counters => pb::Kind::Counter,
        Kind::Sets => pb::Kind::Set,
        Kind::Accounts => pb::Kind::Account,
    });
    loop {
        let page = args.at.answer(stub.list_names(request.clone()).await)?.into_inner();
        for name in &page.names {
            writeln!(io::stdout(), "{}", name.escape_ascii())?;
        }
        if !page.more {
            return Ok(ExitCode::SUCCESS);
        }
        request.after = page.names.last().cloned();
    }
}

#[derive(Args, Debug)]
pub(crate) struct ConflictsArgs {
    #[command(flatten)]
    at: At,
}

/// Prints each conflict's key, winning value and losing value.
pub(super) async fn conflicts(args: ConflictsArgs) -> Result<ExitCode> {
    let response = args.at.stub()?.conflicts(pb::ConflictsRequest {}).await;
    let side = |side: Option<pb::Side>| match side {
        Some(side) if !side.deleted => side.value.escape_ascii().to_string(),
        _ => "(deleted)".to_owned(),
    };
    for conflict in args.at.answer(response)?.into_inner().conflicts {
        let mut key = conflict.key.escape_ascii().to_string();
        if !conflict.set.is_empty() {
            key = format!("{key} in {}", conflict.set.escape_ascii());
        }
        let (winner, loser) = (side(conflict.winner), side(conflict.loser));
        writeln!(io::stdout(), "{key}\t{winner}\t{loser}")?;
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Args, Debug)]
pub(crate) struct ForgetArgs {
    region: String,
    #[command(flatten)]
    at: At,
}

pub(super) async fn forget(args: ForgetArgs) -> Result<ExitCode> {
    let request = pb::ForgetRequest { region: args.region.clone() };
    let mut stub = args.at.stub()?;
    let response = stub.forget(request).await;
    if args.at.answer(response)?.into_inner().found {
        return Ok(ExitCode::SUCCESS);
    }
    let status = stub.status(pb::StatusRequest {}).await;
    if status.is_ok_and(|status| status.get_ref().region == args.region) {
        note!(
            "region {:?} cannot forget itself: stop it, and send this command to another region",
            args.region
        );
    } else {
        note!("there is no region {:?}", args.region);
    }
    Ok(ExitCode::from(NO))
}

pub(super) async fn confirm_alone(at: At) -> Result<ExitCode> {
    at.answer(at.stub()?.confirm_alone(pb::ConfirmAloneRequest {}).await)?;
    say!("this is the store's only region");
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn confirm_clock(at: At) -> Result<ExitCode> {
    let mut stub = StoreTimeClient::new(at.answer(at.client()?.signed_channel())?);
    let response = stub.confirm_clock(pb::ConfirmClockRequest {}).await;
    match at.answer(response)?.into_inner().step_ms {
        0 => say!("deadlines already count from this region's clock"),
        step_ms => say!("the write clock moved by {step_ms:+} ms"),
    }
    Ok(ExitCode::SUCCESS)
}
