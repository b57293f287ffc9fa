//! `kontiki geo serve`: runs a region.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use cli_base::error::Hint;
use cli_base::http::{check_addresses, join_port};
use cli_base::process::{READY, Signals};
use cli_base::say;
use geo::{Allocator, Local, Options, Server, StartError};
use listen::{Allowance, Demand, Reach, Tls};
use mud::Classic;
use stdx::ByteSize;
use tonic::service::Routes;

const ALLOCATOR: Allocator = Allocator {
    release_free_memory: allocator::release_free_memory,
    allow_huge_pages: allocator::allow_huge_pages,
};

/// Run a region: actors that serve clients locally, each from its own full replica.
///
/// Two regions on this machine:
///
///   kontiki geo serve --region eu --port 6000 --actors 4
///   kontiki geo serve --region us --port 7000 --join 127.0.0.1:6000
///
/// Clients connect to any actor: 6001 to 6004, and 7001. Redis clients connect to --resp-listen.
/// Users are managed with `kontiki user ... --endpoint ACTOR`.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct ServeArgs {
    /// The region's name, unique within the store
    #[arg(long, env = "KONTIKI_GEO_REGION", default_value = "home", value_name = "NAME")]
    region: String,
    /// Port for other regions; the actors listen on the ports after it
    #[arg(long, default_value_t = 6000)]
    port: u16,
    /// Number of actors that serve clients, each on its own port
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    actors: usize,
    /// The host:port of other regions; one running region is enough
    #[arg(long, value_delimiter = ',', value_name = "ADDR,..", value_parser = trimmed)]
    join: Vec<String>,
    /// Data directory [default: kontiki-geo-NAME, with the name of the region]
    #[arg(long, env = "KONTIKI_GEO_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Keep nothing on disk. A restart loses all that no other region has
    #[arg(long, conflicts_with = "data_dir")]
    in_memory: bool,
    /// The address to listen on
    #[arg(long, default_value = "127.0.0.1", value_name = "HOST")]
    host: String,
    /// The host:port at which other regions reach --port [default: the listen address]
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Allow non-loopback addresses without TLS, and treat remote clients as local: they need no
    /// password while the user `default` has none
    #[arg(long)]
    insecure_listen: bool,
    /// Enable TLS on every port and mTLS between regions, with ca.crt, tls.crt and tls.key from this
    /// directory (see `kontiki cert node`). Remote clients need a certificate or a password
    #[arg(long, env = "KONTIKI_GEO_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// With --tls-dir: also accept and make plaintext connections. Use during a rolling migration
    #[arg(long, requires = "tls_dir")]
    tls_optional: bool,
    /// Listen address for the console, metrics and health checks [default: off]
    #[arg(long, value_name = "ADDR")]
    http_listen: Option<String>,
    /// Serve Redis clients at this host:port [default: off]
    #[arg(long, value_name = "ADDR")]
    resp_listen: Option<String>,
    /// Allow SET NX, SET XX and their relatives, decided by this region alone. Two regions can both
    /// succeed, so they make no lock. Django's sessions and some rate limiters need them
    #[arg(long)]
    resp_local_conditions: bool,
    /// Refuse clients' writes, except deletions, while the process uses more memory; 0 for no limit
    /// [default: 75% of the machine's or container's memory]
    #[arg(long, value_name = "SIZE")]
    max_memory: Option<ByteSize>,
    /// Maximum concurrent connections per client address, over all client ports [default: no limit]
    #[arg(long, value_name = "N")]
    client_connections: Option<u32>,
    /// Maximum input per second per client address, such as 10MiB [default: no limit]
    #[arg(long, value_name = "SIZE")]
    client_rate: Option<ByteSize>,
    /// Maximum memory per client address for incomplete Redis requests and unread replies, such as
    /// 256MiB [default: no limit]
    #[arg(long, value_name = "SIZE")]
    client_memory: Option<ByteSize>,
}

/// Runs the start-up checks, without starting.
pub(super) fn check(args: ServeArgs) -> Result<()> {
    let options = options(args)?;
    let (name, last_port) = (&options.region, options.actors.saturating_add(options.port.into()));
    let is_name = (1..=255).contains(&name.len()) && !name.chars().any(char::is_control);
    ensure!(is_name, StartError::Name(name.clone()));
    let have_ports = (1..=256).contains(&options.actors) && u16::try_from(last_port).is_ok();
    ensure!(have_ports, StartError::Actors);
    let own = join_port(&options.host, options.port);
    let others = [&options.http_listen, &options.resp_listen].map(Option::as_deref);
    check_addresses(others.into_iter().flatten().chain([&*own]), options.reach)
}

fn options(args: ServeArgs) -> Result<Options> {
    let is_anywhere = args.host.parse::<IpAddr>().is_ok_and(|host| host.is_unspecified());
    ensure!(
        !is_anywhere || args.advertise.is_some(),
        Hint::new(
            format!("other regions cannot connect to {}", args.host),
            "pass --advertise with the address at which they reach this one, such as \
             eu.example.org:6000"
        )
    );
    let mut options = Options::new(&args.region, args.port, args.actors);
    options.host = args.host;
    options.joins = args.join;
    options.data_dir =
        (!args.in_memory).then(|| args.data_dir.unwrap_or_else(|| default_dir(&args.region)));
    options.advertise = args.advertise;
    options.http_listen = args.http_listen;
    options.resp_listen = args.resp_listen;
    options.resp_local_conditions = args.resp_local_conditions;
    // The last quarter is for the writes of other regions, which are never refused.
    let default_bytes_max = || files::memory_limit().map(|it| it / 4 * 3);
    let memory_bytes_max = args.max_memory.map(ByteSize::get).or_else(default_bytes_max);
    options.memory_bytes_max = memory_bytes_max.filter(|it| *it > 0);
    options.client_allowance = Allowance {
        connections: args.client_connections,
        bytes_per_second: args.client_rate.map(ByteSize::get),
        memory: args.client_memory.map(ByteSize::get),
    }
    .checked()?;
    options.reach = Reach::of_flags(args.insecure_listen, args.tls_dir.is_some());
    let demand = if args.tls_optional { Demand::WherePossible } else { Demand::Always };
    options.tls = (args.tls_dir.map(|dir| Tls::open_server(&dir, demand))).transpose()?;
    if let (Some(tls), Some(address)) = (&options.tls, &options.advertise) {
        tls.require_node(address)?;
    }
    Ok(options)
}

pub(super) async fn run(args: ServeArgs) -> Result<ExitCode> {
    cli_base::process::allow_many_files();
    let mut signals = Signals::new()?;
    let mut options = options(args)?;
    let (region, advertised) = (options.region.clone(), options.advertise.clone());
    let scheme = options.tls.as_ref().map_or("http", |_| "https");
    // The course's game is played against the store itself.
    options.services = Some(Arc::new(|local: Local, routes: Routes| {
        routes.add_service(Classic::new(local).service())
    }));
    let mut server =
        Server::start(options).await.with_context(|| format!("cannot start region {region}"))?;
    if let Some(address) = server.http_address() {
        say!("The console is at {scheme}://{address}/");
    }
    let actors = server.actors();
    let places = match actors {
        [one] => format!("its actor is at {one}"),
        [first, .., last] => format!("its actors are at {first} to {}", last.port()),
        [] => unreachable!("a region has actors"),
    };
    let redis = server.resp_address().map(|it| format!("; Redis clients connect to {it}"));
    let redis = redis.unwrap_or_default();
    say!(
        "{READY}: region {region}; others join it at {}, {places}{redis}",
        advertised.unwrap_or_else(|| server.address().to_string())
    );
    tokio::select! {
        () = signals.asked() => {}
        () = server.manage_memory(ALLOCATOR) => {}
        () = server.failed() => bail!("the region failed: see the log"),
    }
    server.stop().await;
    Ok(ExitCode::SUCCESS)
}

/// Several regions often run in one working directory, so each has its own.
fn default_dir(region: &str) -> PathBuf {
    format!("kontiki-geo-{}", region.replace('%', "%25").replace('/', "%2F")).into()
}

/// A region is identified by its exact address, and lists are often written with spaces.
#[expect(clippy::unnecessary_wraps, reason = "the signature of a value parser")]
fn trimmed(address: &str) -> Result<String, core::convert::Infallible> {
    Ok(address.trim().to_owned())
}
