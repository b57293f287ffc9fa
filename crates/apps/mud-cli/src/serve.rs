//! `kontiki mud serve`. The listeners run in this process and the game in a child, which can be
//! restarted while players stay connected.

use std::env;
use std::fs::{File, TryLockError};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd as _, IntoRawFd as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use clap::builder::ArgPredicate;
use cli_base::error::Hint;
use cli_base::http::{HttpArgs, check_addresses, join_port};
use cli_base::process::{READY, Signals};
use cli_base::say;
use cli_base::store::node_requiring_tls;
use kv::store::Location;
use listen::{Demand, Reach, Tls};
use mud::{Home, Options, Server, StartError};
use mud_core::World;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::mud::serve";

/// Players wait during a restart, so an unreachable --geo address must not hold it up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a child waits for the previous one to exit, and the pause between its checks.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(15);
const PREDECESSOR_PAUSE: Duration = Duration::from_millis(50);

/// Run a multiplayer text game for telnet clients and browsers.
///
///   kontiki mud serve --admin ann
///   telnet 127.0.0.1 4000            # or a client such as Mudlet or tintin++
///
/// Browsers and `kontiki mud play` connect to --web.
///
/// To load a new binary or world file without disconnecting players, type `restart` as an
/// administrator or send SIGUSR2.
///
/// Regions share one world, keep running through a partition, and converge afterwards:
///
///   kontiki mud serve --region eu --geo-port 6000
///   kontiki mud serve --region us --geo 127.0.0.1:6000 --data-dir us \
///       --telnet 127.0.0.1:5000 --web 127.0.0.1:5001
///
/// For regions on different machines, see --host and --advertise.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServeArgs {
    /// Listen address for telnet, or `off`
    #[arg(long, default_value = "127.0.0.1:4000", value_name = "ADDR")]
    telnet: String,
    /// Listen address for telnet over TLS
    #[arg(
        long,
        requires = "tls_dir",
        default_value_if("tls_dir", ArgPredicate::IsPresent, "127.0.0.1:4002"),
        value_name = "ADDR"
    )]
    telnet_tls: Option<String>,
    /// Listen address for browsers, or `off`
    #[arg(long, default_value = "127.0.0.1:4001", value_name = "ADDR")]
    web: String,
    /// Directory for the world's state and the accounts
    #[arg(long, default_value = "kontiki-mud", value_name = "DIR")]
    data_dir: PathBuf,
    /// World file to use. `kontiki mud world` prints one to start from
    #[arg(long, value_name = "FILE")]
    world: Option<PathBuf>,
    /// Players who may build, moderate and grant roles. Registering one takes a code that the server prints
    #[arg(long, value_delimiter = ',', value_name = "NAME,..")]
    admin: Vec<String>,
    /// This region's unique name
    #[arg(long, default_value = "home", value_name = "NAME")]
    region: String,
    /// Regions to join: the --geo-port of another game, or any port of a `kontiki geo serve`
    #[arg(long, value_delimiter = ',', value_name = "ADDR,..")]
    geo: Vec<String>,
    /// Port for other regions; 0 picks a free one. The port after it is used too
    #[arg(long, default_value_t = 0, value_name = "PORT")]
    geo_port: u16,
    /// The address on which --geo-port listens
    #[arg(long, default_value = "127.0.0.1", value_name = "HOST")]
    host: String,
    /// The host:port at which other regions reach --geo-port, if it differs from the bound address
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Use mTLS between regions, with ca.crt, tls.crt and tls.key from this directory (see
    /// `kontiki cert node`)
    #[arg(long, env = "KONTIKI_GEO_TLS_DIR", value_name = "DIR")]
    geo_tls_dir: Option<PathBuf>,
    /// Reverse proxies in front of --web. X-Forwarded-For is ignored from any other address
    #[arg(long, value_delimiter = ',', value_name = "IP,..")]
    trusted_proxy: Vec<IpAddr>,
    /// Store accounts in a database cluster with these gRPC addresses. Use the same one in all
    /// regions
    #[arg(long, value_name = "ADDR,..")]
    accounts: Option<Location>,
    /// Use TLS to the --accounts cluster: ca.crt in this directory is the trusted CA, tls.crt and
    /// tls.key the client's identity
    #[arg(long, requires = "accounts", value_name = "DIR")]
    accounts_tls_dir: Option<PathBuf>,
    /// Enable TLS on --web, --telnet-tls and --http-listen, with ca.crt, tls.crt and tls.key from
    /// this directory
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// Allow plaintext listeners on non-loopback addresses, and unauthenticated access to --geo-port
    #[arg(long)]
    insecure_listen: bool,
    #[command(flatten)]
    http: HttpArgs,
    /// Run as the child process; standard input is the socket to the listeners
    #[arg(long, hide = true)]
    as_game: bool,
}

fn enabled(address: String) -> Option<String> {
    Some(address).filter(|address| address != "off")
}

/// The reach of the listeners that support TLS.
fn tls_reach(options: &Options) -> Reach {
    Reach::of_flags(options.reach == Reach::Anybody, options.tls.is_some())
}

/// Runs the start-up checks, without starting.
pub(super) async fn check_settings(args: ServeArgs) -> Result<()> {
    let geo_tls = args.geo_tls_dir.as_deref();
    let geo_tls = geo_tls.map(|dir| Tls::open_server(dir, Demand::Always));
    let geo_reach = Reach::of_flags(args.insecure_listen, geo_tls.transpose()?.is_some());
    listen::allowed(&join_port(&args.host, args.geo_port), geo_reach)
        .map_err(|error| start_error(StartError::World(error.into())))?;
    let http = args.http.clone();
    let options = options(args).await?;
    check_addresses(options.telnet.as_deref(), options.reach)?;
    let encrypted = [&options.telnet_tls, &options.web].map(Option::as_deref);
    check_addresses(encrypted.into_iter().flatten(), tls_reach(&options))?;
    http.check(tls_reach(&options))
}

pub(super) async fn run(args: ServeArgs) -> Result<ExitCode> {
    cli_base::process::allow_many_files();
    let mut signals = Signals::new()?;
    let mut restart = signal(SignalKind::user_defined2()).context("cannot watch for signals")?;
    let (as_game, world, http) = (args.as_game, args.world.clone(), args.http.clone());
    let (accounts_tls_dir, geo_tls_dir) = (args.accounts_tls_dir.clone(), args.geo_tls_dir.clone());
    let options = options(args).await?;
    if as_game {
        return play(options).await;
    }
    let http = http.bind(tls_reach(&options), options.tls.clone())?;
    let home = Home::Program(game(world, accounts_tls_dir, geo_tls_dir)?);
    let data_dir = options.data_dir.clone().unwrap_or_default();
    let advertised = options.geo_advertise.clone();
    let server = match Server::start(options, home).await {
        // The child has printed the error.
        Err(StartError::Ended(status)) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            return Ok(ExitCode::from(code.unwrap_or(2)));
        }
        started => started.map_err(start_error)?,
    };
    let _serving = http.serve(server.monitor());
    greet(&server, &data_dir, advertised);
    loop {
        tokio::select! {
            () = signals.asked() => break,
            _ = restart.recv() => server.restart(),
        }
    }
    let notice = "The game is restarting. Reconnect in a moment: your progress is saved.";
    server.stop(notice).await;
    Ok(ExitCode::SUCCESS)
}

fn greet(server: &Server, data_dir: &Path, advertised: Option<String>) {
    let telnet = |address: SocketAddr| format!("telnet {} {}", address.ip(), address.port());
    let encrypted = server.telnet_tls();
    let scheme = if encrypted.is_some() { "https" } else { "http" };
    let mut addresses: Vec<String> = server.telnet().map(telnet).into_iter().collect();
    addresses.extend(server.web().map(|address| format!("{scheme}://{address}")));
    say!("{READY}: {}", addresses.join(", or "));
    if let Some(address) = encrypted {
        say!("Telnet clients that encrypt connect to {address}.");
    }
    let geo = advertised.unwrap_or_else(|| server.geo().to_owned());
    say!("Other regions join this one with --geo {geo}.");
    say!(
        "Data is stored in {}. Ctrl-C stops the server; players keep their progress.",
        data_dir.display()
    );
}

async fn options(args: ServeArgs) -> Result<Options> {
    let host = args.host.parse::<IpAddr>();
    ensure!(
        !host.is_ok_and(|host| host.is_unspecified()) || args.advertise.is_some(),
        Hint::new(
            format!("other regions cannot connect to {}", args.host),
            "pass --advertise with the address at which they reach this one, such as eu.example.org:6000"
        )
    );
    ensure!(
        args.advertise.is_none() || args.geo_port != 0,
        Hint::new("--advertise needs a fixed port", "pass --geo-port, such as --geo-port 6000")
    );
    let world = match &args.world {
        Some(path) => super::read_world(path)?,
        None => World::gates(),
    };
    let mut options = Options::new(world);
    if args.as_game {
        for problem in options.world.problems() {
            tracing::warn!(target: LOG_TARGET, "world file: {problem}");
        }
        options.joins = regions(args.geo).await?;
        let tls = args.geo_tls_dir.as_deref();
        options.geo_tls = (tls.map(|dir| Tls::open_server(dir, Demand::Always))).transpose()?;
    } else {
        let tls = args.tls_dir.as_deref();
        let tls = tls.map(|dir| Tls::open_server(dir, Demand::Always));
        options.tls = tls.transpose()?;
        if let Some(dir) = &args.accounts_tls_dir {
            Tls::open(dir, Demand::Always).context("cannot use --accounts-tls-dir")?;
        }
    }
    options.region = args.region;
    options.telnet = enabled(args.telnet);
    options.telnet_tls = args.telnet_tls.and_then(enabled);
    options.web = enabled(args.web);
    options.data_dir = Some(args.data_dir);
    options.accounts = args.accounts;
    options.geo_port = args.geo_port;
    options.geo_host = args.host;
    options.geo_advertise = args.advertise;
    options.trusted_proxies = args.trusted_proxy;
    options.admins = args.admin;
    options.tell_operator = |line| say!("{line}");
    options.reach = Reach::of_flag(args.insecure_listen);
    Ok(options)
}

/// Builds the child's command: the binary then on disk, with the same settings.
fn game(
    world: Option<PathBuf>,
    accounts_tls_dir: Option<PathBuf>,
    geo_tls_dir: Option<PathBuf>,
) -> Result<mud::MakeCommand> {
    // Resolved now: once the file is replaced, the running binary's path changes.
    let program = env::current_exe().context("cannot find the running binary")?;
    let words = &cli_base::settings::words()?[1..];
    Ok(Box::new(move || {
        check(&program, world.as_deref(), geo_tls_dir.as_deref())
            .map_err(|error| format!("{error:#}"))?;
        let mut command = Command::new(&program);
        command.args(words).arg("--as-game");
        // The store's client reads this variable. The child has no listeners that would.
        if let Some(dir) = &accounts_tls_dir {
            command.env("KONTIKI_TLS_DIR", dir);
        }
        Ok(command)
    }))
}

/// Checks that a new child could start, before the running one is stopped.
fn check(program: &Path, world: Option<&Path>, geo_tls_dir: Option<&Path>) -> Result<()> {
    let found = program.metadata();
    found.with_context(|| format!("cannot find {}", program.display()))?;
    let ran = Command::new(program).arg("--version").output();
    let ran = ran.with_context(|| format!("cannot run {}", program.display()))?;
    ensure!(ran.status.success(), "cannot run {}: {}", program.display(), ran.status);
    geo_tls_dir.map(|dir| Tls::open_server(dir, Demand::Always)).transpose()?;
    world.map(super::read_world).transpose()?;
    Ok(())
}

/// Runs the child. It ignores terminal signals: the parent tells it when to stop.
async fn play(options: Options) -> Result<ExitCode> {
    let link = std::io::stdin().as_fd().try_clone_to_owned()?;
    if let Some(dir) = &options.data_dir {
        await_predecessor(dir).await?;
    }
    let accounts = options.accounts.clone();
    let played = mud::run(options, UnixStream::from(link)).await;
    if let (Err(StartError::Accounts(_)), Some(Location::Cluster(nodes))) = (&played, accounts)
        && let Some(node) = node_requiring_tls(&nodes).await
    {
        let hint = "pass --accounts-tls-dir with a directory that holds the cluster's ca.crt";
        let error = Hint::new(format!("the account database at {node} requires TLS"), hint);
        return Err(error).context("cannot start the game");
    }
    if let Err(error @ StartError::Read(_)) = played {
        return Err(error).context("the game has stopped without saving its last changes");
    }
    played.map_err(start_error)?;
    Ok(ExitCode::SUCCESS)
}

/// Locks the data directory until this process exits. The child of a killed server still saves the
/// game, and holds the lock meanwhile. After the timeout, the stores report that they are in use.
async fn await_predecessor(dir: &Path) -> Result<()> {
    let lock = File::open(dir).with_context(|| format!("cannot open {}", dir.display()))?;
    let is_held = || matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
    if is_held() {
        let dir = dir.display();
        tracing::warn!(target: LOG_TARGET, "waiting for another game process to release {dir}");
        let deadline = Instant::now() + PREDECESSOR_TIMEOUT;
        while is_held() && Instant::now() < deadline {
            sleep(PREDECESSOR_PAUSE).await;
        }
    }
    // Never closed, so that it outlives the stores' own locks and the ports.
    let _descriptor = lock.into_raw_fd();
    Ok(())
}

/// Unwraps a listener's error, whose hint a transparent wrapper would hide.
fn start_error(error: StartError) -> anyhow::Error {
    let cause = match error {
        // --tls-dir does not cover this port, so the usual hint would mislead.
        StartError::World(geo::StartError::Listen(error @ listen::Error::Open { .. })) => {
            let hint = "add --geo-tls-dir for mTLS between regions, or --insecure-listen on a trusted network";
            Hint::new(error.to_string(), hint).into()
        }
        StartError::Listen(error @ listen::Error::Open { .. }) => {
            let hint = "listen on 127.0.0.1; or pass --tls-dir, which covers --web and \
                        --telnet-tls but not --telnet; or add --insecure-listen on a \
                        trusted network";
            Hint::new(error.to_string(), hint).into()
        }
        // The world store's region has the game's region as its prefix.
        StartError::World(geo::StartError::Place(geo::PlaceError::OtherRegion { dir, found })) => {
            let found = found.strip_suffix("-mud").unwrap_or(&found).to_owned();
            geo::PlaceError::OtherRegion { dir, found }.into()
        }
        StartError::Listen(error) | StartError::World(geo::StartError::Listen(error)) => {
            error.into()
        }
        error => anyhow::Error::from(error),
    };
    cause.context("cannot start the game")
}

/// Resolves the address of an actor to that of its region.
async fn regions(addresses: Vec<String>) -> Result<Vec<String>> {
    let mut regions = Vec::new();
    for address in addresses {
        let mut stub =
            geo::Client::new(geo::Always::new(&address)).with_system_user().signed_stub()?;
        let status =
            tokio::time::timeout(LOOKUP_TIMEOUT, stub.status(geo::proto::StatusRequest {}));
        let status = status.await.ok().and_then(Result::ok);
        // A region's own port has no status call, and an unreachable one does not answer.
        regions.push(status.map_or(address, |status| status.into_inner().address));
    }
    Ok(regions)
}
