//! `kontiki miner block`: searches for a Bitcoin header's nonce, locally or in a pool.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use cli_base::error::Hint;
use cli_base::{note, say};
use miner::address::{self, ScriptKind};
use miner::block::{Hashed, search};
use miner::client::{Job, Outcome};
use miner::template::{self, Template};
use miner_kernels::{Header, Kernel, Problem, Target};

use crate::progress::Bar;
use crate::{JobEnd, LspArgs};

/// Find the nonce of a Bitcoin header, or build a whole block
///
/// With a header, prints the nonce, the hash and the solved header. With --template, builds
/// the coinbase, solves the header, and prints the block as `submitblock` takes it:
///
///   bitcoin-cli -regtest getblocktemplate '{"rules":["segwit"]}' > template.json
///   kontiki miner block --template template.json --pay-to ADDRESS > block.hex
///   bitcoin-cli -regtest -stdin submitblock < block.hex
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct BlockArgs {
    /// The header: 160 hexadecimal digits; its nonce field is searched
    #[arg(required_unless_present = "template")]
    header: Option<Header>,
    #[command(flatten)]
    template: TemplateArgs,
    /// The first nonce to try
    #[arg(long, default_value_t = 0, value_name = "NONCE")]
    from: u32,
    /// The last nonce to try
    #[arg(long, default_value_t = u32::MAX, value_name = "NONCE")]
    to: u32,
    /// Search with the pool at this address (host:port) instead of locally
    #[arg(long = "endpoint", visible_alias = "server", value_name = "ADDR", conflicts_with_all = ["threads", "kernel"])]
    server: Option<String>,
    /// With --endpoint: a name under which the job survives a lost connection and a restart of the
    /// server
    #[arg(long, value_name = "NAME", value_parser = crate::job_key, requires = "server")]
    job_key: Option<String>,
    /// Hashing threads [default: one per CPU]
    #[arg(long)]
    threads: Option<NonZeroUsize>,
    /// portable, avx2, avx512 or sha-ni; by default the fastest, by measurement
    #[arg(long)]
    kernel: Option<Kernel>,
    /// Show progress on stderr
    #[arg(long)]
    progress: bool,
    #[command(flatten)]
    lsp: LspArgs,
}

/// Where a block's template comes from.
#[derive(Args, Debug)]
struct TemplateArgs {
    /// Build and print a block from this `getblocktemplate` reply: a file, or - for standard
    /// input
    #[arg(long, value_name = "FILE", requires = "pay_to", conflicts_with_all = ["header", "job_key"])]
    template: Option<PathBuf>,
    /// Recipient of the reward: a Bitcoin address, a standard output script in hex, or raw(HEX)
    #[arg(long, value_name = "ADDRESS", value_parser = script, requires = "template")]
    pay_to: Option<Script>,
}

/// An output script.
#[derive(Clone, Debug)]
pub(super) struct Script(pub(super) Vec<u8>);

/// Parses an address, a script in hex, or `raw(HEX)`, which is not checked.
pub(super) fn script(text: &str) -> Result<Script, String> {
    if let Some(hex) = text.strip_prefix("raw(").and_then(|it| it.strip_suffix(')')) {
        return template::unhex(hex).map(Script).ok_or_else(|| "expected raw(HEX)".to_owned());
    }
    // No address consists of hexadecimal digits only.
    let Some(script) = template::unhex(text) else {
        return address::script(text).map(Script).map_err(|error| error.to_string());
    };
    let what = match ScriptKind::of(&script) {
        ScriptKind::BareHash => "looks like a bare hash or x-only key, not an output script",
        ScriptKind::BareKey => "looks like a bare public key, not an output script",
        ScriptKind::Other => "is not a standard output script",
        ScriptKind::Standard => return Ok(Script(script)),
    };
    Err(format!(
        "this {what}, so the reward could be lost. Pass an address, or 'raw(HEX)' to pay to \
         exactly these bytes"
    ))
}

/// The outcome of a search.
enum Found {
    Nonce(u32),
    Nothing,
    Disconnected,
    Unreachable,
    Interrupted,
}

pub(super) async fn run(mut args: BlockArgs) -> Result<ExitCode> {
    if args.from > args.to {
        bail!(Hint::new(
            format!("--from {} is greater than --to {}", args.from, args.to),
            "nonces are searched in ascending order"
        ));
    }
    if args.server.is_none() && args.kernel.is_none() {
        args.kernel = Some(Kernel::fastest(Problem::Bitcoin));
    }
    match (args.header, &args.template) {
        (Some(header), _) => solve(&args, header).await,
        (None, TemplateArgs { template: Some(path), pay_to: Some(script) }) => {
            make_block(&args, path, script).await
        }
        (None, _) => bail!("a header or --template is needed"),
    }
}

/// Searches for the nonce of one header.
async fn solve(args: &BlockArgs, header: Header) -> Result<ExitCode> {
    let target = header.target().with_context(|| {
        Hint::new("cannot mine the header", "its bits are digits 145 to 152 of the header")
    })?;
    match find(args, header, target).await? {
        Found::Nonce(nonce) => {
            let header = header.with_nonce(nonce);
            say!("nonce  {nonce}\nhash   {}\nheader {header}", header.hash());
            Ok(ExitCode::SUCCESS)
        }
        Found::Nothing => {
            let (from, to) = (args.from, args.to);
            say!("no nonce from {from} to {to} meets the target {target}");
            Ok(ExitCode::from(1))
        }
        Found::Interrupted => Ok(super::interrupted()),
        Found::Unreachable => Ok(ExitCode::from(1)),
        Found::Disconnected => {
            say!("Disconnected");
            Ok(ExitCode::from(1))
        }
    }
}

/// Searches successive headers of a template until one is solved.
async fn make_block(args: &BlockArgs, path: &Path, Script(pay_to): &Script) -> Result<ExitCode> {
    let json = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin()).map(String::into_bytes)
    } else {
        std::fs::read(path)
    };
    let json = json.with_context(|| format!("cannot read {}", path.display()))?;
    let template = Template::parse(&json, pay_to).with_context(|| {
        Hint::new(
            format!("cannot build a block from {}", path.display()),
            "it should contain the output of `bitcoin-cli getblocktemplate`",
        )
    })?;
    let target = template.target();
    for extra_nonce in 0.. {
        let header = template.header(extra_nonce);
        match find(args, header, target).await? {
            Found::Nonce(nonce) => {
                let header = header.with_nonce(nonce);
                let (height, hash) = (template.height(), header.hash());
                note!("block {height}: {hash}, nonce {nonce}, extra nonce {extra_nonce}");
                let block = template.block(header, extra_nonce);
                say!("{}", template::hex(&block));
                if let Some(argument) = template.submission() {
                    say!("{argument}");
                }
                return Ok(ExitCode::SUCCESS);
            }
            Found::Nothing => {}
            Found::Interrupted => return Ok(super::interrupted()),
            Found::Unreachable => return Ok(ExitCode::from(1)),
            Found::Disconnected => {
                // Standard output is the block.
                note!("Disconnected");
                return Ok(ExitCode::from(1));
            }
        }
    }
    bail!("the extra nonce space is exhausted")
}

/// Searches for a nonce, locally or in a pool.
async fn find(args: &BlockArgs, header: Header, target: Target) -> Result<Found> {
    let nonce = match &args.server {
        Some(server) => match ask(args, server, header).await? {
            JobEnd::Outcome(Outcome::Result(best)) => u32::try_from(best.nonce).ok(),
            JobEnd::Outcome(Outcome::Disconnected) => return Ok(Found::Disconnected),
            JobEnd::Unreachable => return Ok(Found::Unreachable),
            JobEnd::Interrupted => return Ok(Found::Interrupted),
        },
        None => search_here(args, header, target).await?,
    };
    // A pool's nearest miss is not a solution either.
    let met = nonce.filter(|nonce| target.is_met_by(header.with_nonce(*nonce).hash()));
    Ok(met.map_or(Found::Nothing, Found::Nonce))
}

/// Submits the search to a pool.
async fn ask(args: &BlockArgs, server: &str, header: Header) -> Result<JobEnd> {
    let (address, lsp) = super::target(server, &args.lsp)?;
    let job = Job {
        server: address,
        lsp,
        problem: Problem::Bitcoin,
        message: header.to_string(),
        lower: args.from.into(),
        upper: args.to.into(),
        key: args.job_key.clone(),
        progress: if args.progress {
            miner_core::Progress::Wanted
        } else {
            miner_core::Progress::Unwanted
        },
        reconnect_for: super::RECONNECT,
    };
    super::ask(&job, server).await
}

/// Searches on this machine's CPUs.
async fn search_here(args: &BlockArgs, header: Header, target: Target) -> Result<Option<u32>> {
    let (from, to, threads) = (args.from, args.to, args.threads);
    let (kernel, progress) = (args.kernel, args.progress);
    let kernel = kernel.unwrap_or_else(|| Kernel::fastest(Problem::Bitcoin));
    let threads = threads.unwrap_or_else(super::threads);
    let hashed = Arc::new(Hashed::default());
    let mut bar = progress.then(Bar::new);
    let total = u64::from(to).saturating_sub(u64::from(from)) + 1;
    let counter = Arc::clone(&hashed);
    let mut searching = tokio::task::spawn_blocking(move || {
        search(header, target, from..=to, kernel, threads, &counter)
    });
    let found: Option<u32> = loop {
        let tick = tokio::time::sleep(Duration::from_millis(200));
        tokio::select! {
            found = &mut searching => break found.context("the search failed")?,
            () = tick => if let Some(bar) = &mut bar {
                bar.show(hashed.get(), total);
            },
        }
    };
    if let Some(bar) = bar {
        bar.end();
    }
    Ok(found)
}
