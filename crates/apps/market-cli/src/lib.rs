//! Internal: `kontiki market`: a marketplace, its sellers and its buyers.

mod backup;
mod bench;
mod ends;
mod goods;
mod integrations;
mod place;
mod talk;
mod web;
mod words;

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use cli_base::error::Hint;
use cli_base::http::{HttpArgs, check_addresses};
use cli_base::process::{Signals, runtime};
use cli_base::secret::{new_password, random};
use cli_base::store::node_requiring_tls;
use cli_base::{note, say};
use kv::store::Location;
use listen::{Demand, Reach, Tls};
use market::{Config, Console, ServeError, Server, Web};
use market_core::Currency;
use market_proto::v1::{
    AppointRequest, AuditRequest, BackupRequest, GoLiveRequest, LedgerRequest, SetPasswordRequest,
};
use tonic::Code;

use self::place::PlaceArgs;

/// Arguments of `kontiki market`.
#[derive(Args, Debug)]
pub struct MarketArgs {
    #[command(subcommand)]
    command: MarketCommand,
}

impl MarketArgs {
    /// Runs the start-up checks of `serve`, without starting.
    ///
    /// # Errors
    ///
    /// If the server would not start.
    pub fn check(self) -> Result<()> {
        let MarketCommand::Serve(args) = self.command else {
            return Ok(());
        };
        let ((reach, _), web) = (args.listeners.security()?, args.web.into_config()?);
        check_addresses(web.iter().map(|it| &*it.listen).chain([&*args.listen]), reach)?;
        args.listeners.http.check(reach)?;
        Ok(args.integrations.read()?.check(web)?)
    }
}

#[derive(Debug, Subcommand)]
enum MarketCommand {
    /// Run a market server; prints `ready`, then one line per seller or buyer gRPC request.
    Serve(ServeArgs),
    /// Run a market with sample sellers, items and play money.
    Demo(DemoArgs),
    /// Make a web shop account an administrator.
    Admin(AdminArgs),
    /// Reset the password of a web shop account.
    Passwd(PasswdArgs),
    /// Import items from CSV or JSON, updating the seller's items of the same SKU or name.
    Import(goods::ImportArgs),
    /// Export all items on sale as CSV or JSON.
    Export(goods::ExportArgs),
    /// Export the web shop's orders as CSV: one row per item, shipping charge and refund.
    Orders(goods::OrdersArgs),
    /// Act as a seller over gRPC: one command, or interactively without one.
    Seller(ends::SellerArgs),
    /// Act as a buyer over gRPC: one command, or interactively without one.
    Buyer(ends::BuyerArgs),
    /// Print the ledger: every movement of goods and money.
    Log(LogArgs),
    /// Check a snapshot of the market against its ledger; exit code 1 on a discrepancy.
    Audit(PlaceArgs),
    /// Back up a running market: its records, accounts and pictures at one point in time.
    Backup(BackupArgs),
    /// Restore a market's backup into a new data directory.
    Restore(backup::RestoreArgs),
    /// Declare a restored market the live one, so that it sends its e-mail and refunds.
    GoLive(PlaceArgs),
    // The help text, with examples, is on the argument struct.
    Bench(bench::BenchArgs),
}

#[derive(Args, Debug)]
struct ServeArgs {
    /// Listen address of the gRPC services
    #[arg(long, default_value = "127.0.0.1:50051", value_name = "ADDR")]
    listen: String,
    /// Store the market in an embedded database in this directory
    #[arg(
        long,
        default_value = "./kontiki-market",
        env = "KONTIKI_MARKET_DATA_DIR",
        value_name = "DIR"
    )]
    data_dir: std::path::PathBuf,
    /// Store the market in a cluster, given its nodes' gRPC addresses; several servers can share it
    #[arg(long, conflicts_with = "data_dir", value_name = "ADDR,..")]
    store: Option<Location>,
    #[command(flatten)]
    web: web::WebArgs,
    #[command(flatten)]
    integrations: integrations::IntegrationArgs,
    #[command(flatten)]
    listeners: ListenerArgs,
}

/// The flags that all listeners share, and the HTTP port.
#[derive(Args, Debug)]
struct ListenerArgs {
    /// Use TLS on all listeners, with ca.crt, tls.crt and tls.key from this directory (see `kontiki cert node`)
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<std::path::PathBuf>,
    /// With --tls-dir: also accept plaintext connections from this host
    #[arg(long, requires = "tls_dir")]
    tls_optional: bool,
    /// Accept remote clients without TLS, and call back any address that they name
    #[arg(long)]
    insecure_listen: bool,
    #[command(flatten)]
    http: HttpArgs,
}

impl ListenerArgs {
    fn security(&self) -> Result<(Reach, Option<Tls>)> {
        let demand = if self.tls_optional { Demand::WherePossible } else { Demand::Always };
        let tls = self.tls_dir.as_deref();
        let tls = tls.map(|dir| Tls::open_server(dir, demand)).transpose()?;
        Ok((Reach::of_flags(self.insecure_listen, tls.is_some()), tls))
    }
}

#[derive(Args, Debug)]
struct DemoArgs {
    /// Listen address of the gRPC services
    #[arg(long, default_value = "127.0.0.1:50051", value_name = "ADDR")]
    listen: String,
    /// Store the market in an embedded database in this directory
    #[arg(long, default_value = "./kontiki-market-demo", value_name = "DIR")]
    data_dir: std::path::PathBuf,
    #[command(flatten)]
    web: web::WebArgs,
    #[command(flatten)]
    integrations: integrations::IntegrationArgs,
    #[command(flatten)]
    listeners: ListenerArgs,
}

#[derive(Args, Debug)]
struct AdminArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// The account's name
    name: String,
}

#[derive(Args, Debug)]
struct PasswdArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// The account's name
    name: String,
    /// Read the new password from this file's first line; otherwise from `KONTIKI_NEW_PASSWORD` or a prompt
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<std::path::PathBuf>,
}

#[derive(Args, Debug)]
struct BackupArgs {
    #[command(flatten)]
    target: backup::TargetArgs,
    #[command(flatten)]
    office: PlaceArgs,
}

#[derive(Args, Debug)]
struct LogArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// Only entries whose timestamp has this prefix, such as 2026-12-19T21
    #[arg(default_value = "", value_name = "DATE")]
    date: String,
    /// Only movements of this item
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "ID")]
    item: u64,
}

/// Runs `kontiki market` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: MarketArgs) -> Result<ExitCode> {
    let runtime = runtime()?;
    let code = runtime.block_on(dispatch(args));
    // A blocked connection must not delay the exit.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    code
}

async fn dispatch(args: MarketArgs) -> Result<ExitCode> {
    match args.command {
        MarketCommand::Serve(args) => {
            let store = args.store.unwrap_or(Location::Directory(args.data_dir));
            let shop = (args.web.currency, args.web.into_config()?);
            serve(args.listen, store, &args.listeners, shop, args.integrations).await
        }
        MarketCommand::Demo(args) => {
            let store = Location::Directory(args.data_dir);
            let shop = (args.web.currency, args.web.for_demo()?);
            say!(
                "sign in as `{}`, as `{}`, or as a seller such as `North Lights`: the password is `{}`",
                market::demo::BUYER,
                market::demo::ADMINISTRATOR,
                market::demo::PASSWORD
            );
            serve(args.listen, store, &args.listeners, shop, args.integrations).await
        }
        MarketCommand::Admin(args) => admin(args).await,
        MarketCommand::Passwd(args) => passwd(args).await,
        MarketCommand::Import(args) => goods::import(args).await,
        MarketCommand::Export(args) => goods::export(args).await,
        MarketCommand::Orders(args) => goods::orders(args).await,
        MarketCommand::Seller(args) => ends::seller(args).await,
        MarketCommand::Buyer(args) => ends::buyer(args).await,
        MarketCommand::Log(args) => log(args).await,
        MarketCommand::Audit(args) => audit(&args).await,
        MarketCommand::Backup(args) => backup(args).await,
        MarketCommand::Restore(args) => backup::restore(args).await,
        MarketCommand::GoLive(args) => go_live(&args).await,
        MarketCommand::Bench(args) => bench::run(args).await,
    }
}

async fn serve(
    listen: String,
    store: Location,
    listeners: &ListenerArgs,
    (currency, web): (Option<Currency>, Option<Web>),
    integrations: integrations::IntegrationArgs,
) -> Result<ExitCode> {
    cli_base::process::allow_many_files();
    if let Location::Directory(dir) = &store {
        files::restoring::check(dir).with_context(|| format!("cannot open {}", dir.display()))?;
    }
    let integrations = integrations.load().await?;
    let mut signals = Signals::new()?;
    let (reach, tls) = listeners.security()?;
    let http = listeners.http.bind(reach, tls.clone())?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let config = Config {
        listen,
        web,
        reach,
        tls,
        store: store.clone(),
        console: Console::printing().context("cannot start a thread")?,
        seed: u64::from_ne_bytes(random()?),
    };
    let server = Server::open_with(config, currency, integrations).await;
    if let (Err(ServeError::Store(_)), Location::Cluster(nodes)) = (&server, store)
        && let Some(node) = node_requiring_tls(&nodes).await
    {
        let hint = "set KONTIKI_TLS_DIR to a directory that holds the cluster's ca.crt";
        let error = Hint::new(format!("the database at {node} requires TLS"), hint);
        return Err(error).context("cannot start");
    }
    let server = server.context("cannot start")?;
    say!("the market is at {}", server.local_addr());
    if let Some(web) = server.web_addr() {
        say!("the shop is at {scheme}://{web}/");
    }
    if !server.is_live().await? {
        note!("note: {}", market::RESTORED_NOTICE);
    }
    let _serving = http.serve(server.monitor());
    say!("ready");
    server.run(signals.asked()).await?;
    Ok(ExitCode::SUCCESS)
}

async fn admin(args: AdminArgs) -> Result<ExitCode> {
    let mut office = args.office.office().await?;
    let name = args.name;
    let asked = AppointRequest { name: name.clone() };
    let appointed = office.appoint(asked).await;
    if let Err(status) = &appointed
        && status.code() == Code::FailedPrecondition
    {
        let hint = "the name must be that of a web shop account";
        let message = format!("cannot make {name} an administrator: {}", status.message());
        return Err(Hint::new(message, hint).into());
    }
    args.office.reached(appointed)?;
    say!("{name} is now an administrator");
    Ok(ExitCode::SUCCESS)
}

async fn passwd(args: PasswdArgs) -> Result<ExitCode> {
    let password = new_password(args.new_password_file.as_ref(), &args.name)?;
    let name = args.name;
    let asked = SetPasswordRequest { name: name.clone(), password };
    let done = args.office.office().await?.set_password(asked).await;
    args.office.reached(done)?;
    say!("reset the password of {name} and ended their sessions");
    Ok(ExitCode::SUCCESS)
}

async fn log(args: LogArgs) -> Result<ExitCode> {
    let mut office = args.office.office().await?;
    let (date, item_id) = (args.date, args.item);
    let asked = LedgerRequest { date, item_id };
    let lines = office.ledger(asked).await;
    let mut lines = args.office.reached(lines)?.into_inner();
    let mut output = std::io::stdout().lock();
    while let Some(line) = lines.message().await? {
        writeln!(output, "{}", line.text)?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn backup(BackupArgs { target, office }: BackupArgs) -> Result<ExitCode> {
    let source = async {
        let pieces = office.office().await?.backup(BackupRequest {}).await;
        Ok(office.reached(pieces)?.into_inner())
    };
    backup::save(target, source).await
}

async fn go_live(args: &PlaceArgs) -> Result<ExitCode> {
    args.reached(args.office().await?.go_live(GoLiveRequest {}).await)?;
    say!("this is the live market: it sends its e-mail and refunds");
    Ok(ExitCode::SUCCESS)
}

async fn audit(args: &PlaceArgs) -> Result<ExitCode> {
    let report = args.office().await?.audit(AuditRequest {}).await;
    let report = args.reached(report)?.into_inner();
    say!(
        "{} items, {} orders, {} notices\n{} units listed = {} sold + {} in stock",
        report.items,
        report.orders,
        report.notices,
        report.listed,
        report.sold,
        report.stock
    );
    for finding in &report.findings {
        say!("wrong: {}", market::show::plain(finding));
    }
    if report.findings.is_empty() {
        say!("no inconsistency found");
        return Ok(ExitCode::SUCCESS);
    }
    Ok(ExitCode::from(1))
}
