//! `kontiki market import`, `export` and `orders`.

use std::error::Error as _;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use cli_base::error::Hint;
use cli_base::note;
use io_formats::encoding::Encoding;
use market::client::Office;
use market::import::pictures::{self, Folders};
use market::import::{Report, is_outage};
use market::show::plain;
use market_core::Moment;
use market_core::import::{Mapping, Options, Plan, check_file_type, export, plan_update};
use market_core::stock;
use market_proto::v1::{CategoriesRequest, OrdersRequest};
use tonic::{Code, Status};

use super::place::PlaceArgs;

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// The seller's account name in the web shop
    #[arg(long, value_name = "NAME")]
    seller: String,
    /// Print what each row would become, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Use the column with this heading, such as `price=Preis`; an empty heading ignores the column. Repeatable
    #[arg(long, value_name = "COLUMN=HEADING")]
    column: Vec<Mapping>,
    /// The stock of new items whose row has none [default: not counted if the table says so, else sold out]
    #[arg(long, value_name = "N")]
    quantity: Option<u32>,
    /// Add the table's categories to the shop, instead of listing their items under Others
    #[arg(long)]
    create_categories: bool,
    /// The folder with the pictures that the table names, or that are named after SKUs [default: `pictures`, `images` or `photos` beside the table]
    #[arg(long, value_name = "DIR")]
    pictures: Option<PathBuf>,
    /// Text encoding, such as utf-16le or windows-1252 [default: UTF-8, or what a byte order mark says]
    #[arg(long, default_value = "auto", hide_default_value = true, value_name = "NAME")]
    encoding: Encoding,
    /// A CSV or JSON table with a name or SKU column, and a price or quantity column; `-` for standard input
    file: PathBuf,
}

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// Write one line of JSON per item instead of CSV
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(super) struct OrdersArgs {
    #[command(flatten)]
    office: PlaceArgs,
    /// The first day in UTC, such as 2026-03-01; or a month or a year
    #[arg(long, value_name = "DATE")]
    from: Option<String>,
    /// The last day in UTC; or a month or a year
    #[arg(long, value_name = "DATE")]
    to: Option<String>,
    /// Only sub-orders (one per seller) with this status: unpaid, open, shipped, refunded or
    /// cancelled
    #[arg(long)]
    status: Option<String>,
    /// Only this seller's sub-orders
    #[arg(long, value_name = "NAME")]
    seller: Option<String>,
}

async fn read_table(args: &ImportArgs, office: &Office) -> Result<Plan> {
    let name = args.file.display().to_string();
    let mut bytes = Vec::new();
    if name == "-" {
        std::io::stdin().read_to_end(&mut bytes)?;
    } else {
        bytes = std::fs::read(&args.file).with_context(|| name.clone())?;
    }
    check_file_type(&bytes).with_context(|| name.clone())?;
    let text = io_formats::encoding::decode(&bytes, args.encoding);
    let text = text.with_context(|| name.clone())?;
    let categories = office.clone().categories(CategoriesRequest {}).await;
    let categories = categories.map_err(|status| explained(status, &args.office))?;
    let options = Options {
        categories: categories.into_inner().names,
        creates_categories: args.create_categories,
        seller: args.seller.clone(),
        mappings: args.column.clone(),
        default_quantity: args.quantity.map(i64::from),
        now: Moment::default().after(UNIX_EPOCH.elapsed()?),
    };
    let known = market::import::known(office, &args.seller).await;
    let known = known.map_err(|status| explained(status, &args.office))?;
    plan_update(&text, &options, &known).context(name)
}

pub(super) async fn import(args: ImportArgs) -> Result<ExitCode> {
    let (name, office) = (args.file.display().to_string(), args.office.office().await?);
    let plan = read_table(&args, &office).await?;
    let beside = args.file.parent().filter(|_| name != "-");
    let folders = Folders::open(beside, args.pictures.as_deref())?;
    for note in &plan.notes {
        note!("note: {}", plain(note));
    }
    let columns: Vec<String> = plan.columns.iter().map(Mapping::to_string).collect();
    let skipped = match plan.skipped {
        0 => String::new(),
        count => format!(", {count} skipped"),
    };
    let report = market::import::run(&office, &args.seller, plan, args.dry_run).await;
    let report = report.map_err(|status| match is_outage(&status) && !args.dry_run {
        true => interrupted(status, &args.office),
        false => explained(status, &args.office),
    })?;
    let mut output = cli_base::output::Report;
    if args.dry_run {
        writeln!(output, "columns: {}", plain(&columns.join(", ")))?;
        preview(&mut output, &report)?;
        write!(output, "dry run: ")?;
    }
    let new = report.imported.iter().filter(|(_, it)| it.is_new).count();
    let (changed, refused) = (report.imported.len() - new, report.refused.len());
    writeln!(output, "{new} new, {changed} changed, {refused} refused{skipped}")?;
    for (_, reason) in &report.refused {
        note!("{name}, {}", plain(reason));
    }
    let found = folders.find(&report);
    for note in &found.notes {
        note!("note: {}", plain(note));
    }
    let count = found.count();
    let mut failures = Vec::new();
    if !args.dry_run {
        let uploaded = pictures::upload(&office, &args.seller, found).await;
        failures = uploaded.map_err(|status| match is_outage(&status) {
            true => interrupted(status, &args.office),
            false => explained(status, &args.office),
        })?;
    }
    if count > 0 {
        writeln!(output, "pictures: {count} found, {} refused", failures.len())?;
    }
    for reason in &failures {
        note!("{name}, {}", plain(reason));
    }
    Ok(ExitCode::from(u8::from(refused + failures.len() > 0)))
}

fn preview(output: &mut impl std::io::Write, report: &Report) -> Result<()> {
    for (row, reply) in &report.imported {
        let goods = reply.goods.as_ref().context("the reply has no item")?;
        let action = if reply.is_new { "new" } else { "change" };
        let label = |what: &str, text: &str| match text {
            "" => String::new(),
            text => format!(", {what} {text:?}"),
        };
        let labels = label("variant", &goods.option) + &label("SKU", &goods.sku);
        writeln!(
            output,
            "{}: {action} {:?}{labels}, {}, {} {}, {}",
            row.name(),
            goods.name,
            goods.category,
            goods.price,
            goods.currency,
            stock::describe(goods.quantity, "in stock")
        )?;
    }
    Ok(())
}

fn interrupted(status: Status, office: &PlaceArgs) -> anyhow::Error {
    let cause = if status.source().is_some() {
        let error = anyhow::Error::from(status);
        format!("lost the connection to {}: {}", office.market, error.root_cause())
    } else {
        // The server's text is about one row, and may say that nothing was changed.
        format!("a row failed ({})", plain(status.message()))
    };
    let hint = "it is unknown which rows were imported. Run the same command again when the market \
                is back: no item is listed twice";
    Hint::new(format!("the import was interrupted: {cause}"), hint).into()
}

fn explained(status: Status, office: &PlaceArgs) -> anyhow::Error {
    match status.code() {
        Code::NotFound => {
            let hint = "--seller is the name of an account in the web shop";
            Hint::new(plain(status.message()), hint).into()
        }
        Code::FailedPrecondition | Code::PermissionDenied => anyhow!(plain(status.message())),
        _ => office.explained(status.into()),
    }
}

pub(super) async fn export(args: ExportArgs) -> Result<ExitCode> {
    let items = market::import::export(&args.office.office().await?).await;
    let items = items.map_err(|status| args.office.explained(status.into()))?;
    let text = export::write(&items, args.json);
    std::io::stdout().lock().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn orders(args: OrdersArgs) -> Result<ExitCode> {
    let request = OrdersRequest {
        from: args.from.unwrap_or_default(),
        to: args.to.unwrap_or_default(),
        status: args.status.unwrap_or_default(),
        seller: args.seller.unwrap_or_default(),
    };
    let chunks = args.office.office().await?.orders(request).await;
    let chunks = chunks.map_err(|status| explained(status, &args.office))?;
    let (mut chunks, mut output) = (chunks.into_inner(), std::io::stdout().lock());
    while let Some(chunk) = chunks.message().await? {
        output.write_all(chunk.csv.as_bytes())?;
    }
    Ok(ExitCode::SUCCESS)
}
