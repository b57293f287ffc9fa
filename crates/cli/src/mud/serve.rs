//! `kontiki mud serve`: the game. Its doors are in this process, and the game itself in a child, which can begin anew
//! while people stay connected.

use std::env;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use clap::builder::ArgPredicate;
use kv::store::Location;
use listen::{Demand, Reach, Tls};
use mud::{Home, Options, Server, StartError};
use mud_core::World;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Hint;
use crate::serve::{READY, Signals};

/// Players wait during a restart, so an unreachable --geo address must not hold it up.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Run a text game for many: by telnet, and in the browser.
///
///   kontiki mud serve --admin ann
///   telnet 127.0.0.1 4000            # or a client such as Mudlet or tintin++
///
/// In a browser, on a phone too, it is at the address of --web, and in this terminal with `kontiki mud play`.
///
/// A new program or a new world without anybody thrown out: `restart` typed by an administrator, or the signal USR2.
///
/// One world in two regions: each goes on when it is cut off, and they agree afterwards.
///
///   kontiki mud serve --region eu --geo-port 6000
///   kontiki mud serve --region us --geo HOST:6000 --telnet 127.0.0.1:5000 --web 127.0.0.1:5001 --data-dir us
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServeArgs {
    /// Where telnet clients connect; `off`: nowhere
    #[arg(long, default_value = "127.0.0.1:4000", value_name = "ADDR")]
    telnet: String,
    /// Where telnet clients connect that encrypt
    #[arg(
        long,
        requires = "tls_dir",
        default_value_if("tls_dir", ArgPredicate::IsPresent, "127.0.0.1:4002"),
        value_name = "ADDR"
    )]
    telnet_tls: Option<String>,
    /// Where browsers connect; `off`: nowhere
    #[arg(long, default_value = "127.0.0.1:4001", value_name = "ADDR")]
    web: String,
    /// Keep the world and the accounts in this directory
    #[arg(long, default_value = "kontiki-mud", value_name = "DIR")]
    data_dir: PathBuf,
    /// A world of your own: `kontiki mud world` prints one to begin with
    #[arg(long, value_name = "FILE")]
    world: Option<PathBuf>,
    /// Who may build, keep order, and let others do so; sign up with this name first
    #[arg(long, value_delimiter = ',', value_name = "NAME,..")]
    admin: Vec<String>,
    /// This region's name, if there are several
    #[arg(long, default_value = "home", value_name = "NAME")]
    region: String,
    /// Share the world with other regions: any port of a `kontiki geo serve`, or the --geo-port of another game
    #[arg(long, value_delimiter = ',', value_name = "ADDR,..")]
    geo: Vec<String>,
    /// Where other regions reach this one; 0: any free port
    #[arg(long, default_value_t = 0, value_name = "PORT")]
    geo_port: u16,
    /// The address on which --geo-port listens
    #[arg(long, default_value = "127.0.0.1", value_name = "HOST")]
    host: String,
    /// The host:port at which other regions reach --geo-port, if it differs from the bound address
    #[arg(long, value_name = "ADDR")]
    advertise: Option<String>,
    /// Reverse proxies in front of --web. X-Forwarded-For is ignored from any other address
    #[arg(long, value_delimiter = ',', value_name = "IP,..")]
    trusted_proxy: Vec<IpAddr>,
    /// Keep accounts in a cluster instead: its nodes' gRPC addresses. All regions of a world need the same one
    #[arg(long, value_name = "ADDR,..")]
    accounts: Option<Location>,
    /// Encrypt for browsers and at --telnet-tls, with ca.crt, tls.crt and tls.key of this directory
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// Listen where other machines can reach it, also without encryption
    #[arg(long)]
    insecure_listen: bool,
    /// Run the game itself; the doors are at the other end of standard input
    #[arg(long, hide = true)]
    as_game: bool,
}

fn door(address: String) -> Option<String> {
    Some(address).filter(|address| address != "off")
}

pub(super) async fn run(args: ServeArgs) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let mut anew = signal(SignalKind::user_defined2()).context("cannot watch for signals")?;
    let (as_game, world) = (args.as_game, args.world.clone());
    let options = options(args).await?;
    if as_game {
        return play(options).await;
    }
    let home = Home::Program(game(world)?);
    let data_dir = options.data_dir.clone().unwrap_or_default();
    let server = match Server::start(options, home).await {
        // It has said why.
        Err(StartError::Ended(status)) => {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            return Ok(ExitCode::from(code.unwrap_or(2)));
        }
        started => started.context("cannot start the game")?,
    };
    greet(&server, &data_dir);
    loop {
        tokio::select! {
            () = signals.asked() => break,
            _ = anew.recv() => server.restart().await,
        }
    }
    let farewell = "The game restarts. Come back in a moment: everything is where it was.";
    server.stop(farewell).await;
    Ok(ExitCode::SUCCESS)
}

fn greet(server: &Server, data_dir: &Path) {
    let telnet = |address: SocketAddr| format!("telnet {} {}", address.ip(), address.port());
    let encrypted = server.telnet_tls();
    let scheme = if encrypted.is_some() { "https" } else { "http" };
    let mut doors: Vec<String> = server.telnet().map(telnet).into_iter().collect();
    doors.extend(server.web().map(|address| format!("{scheme}://{address}")));
    println!("{READY}: {}", doors.join(", or "));
    if let Some(address) = encrypted {
        println!("Telnet clients that encrypt connect to {address}.");
    }
    println!("Other regions join this one with --geo {}.", server.geo());
    println!(
        "Everything is in {}. Ctrl-C stops the game; people find their places again.",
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
        Hint::new(
            "--advertise needs a fixed port",
            "pass --geo-port, such as --geo-port 6000"
        )
    );
    let world = match &args.world {
        Some(path) => super::read_world(path)?,
        None => World::gates(),
    };
    let mut options = Options::new(world);
    if args.as_game {
        for problem in options.world.problems() {
            tracing::warn!("world file: {problem}");
        }
        options.joins = regions(args.geo).await?;
    } else {
        let tls = args.tls_dir.as_deref();
        let tls = tls.map(|dir| Tls::open_server(dir, Demand::Always));
        options.tls = tls.transpose()?;
    }
    options.region = args.region;
    options.telnet = door(args.telnet);
    options.telnet_tls = args.telnet_tls.and_then(door);
    options.web = door(args.web);
    options.data_dir = Some(args.data_dir);
    options.accounts = args.accounts;
    options.geo_port = args.geo_port;
    options.geo_host = args.host;
    options.geo_advertise = args.advertise;
    options.trusted_proxies = args.trusted_proxy;
    options.admins = args.admin;
    options.reach = Reach::of_flag(args.insecure_listen);
    Ok(options)
}

/// Makes the command of the game: this program as it is then, with the same arguments.
fn game(world: Option<PathBuf>) -> Result<mud::MakeCommand> {
    // Found now: a file that is replaced has another name afterwards.
    let program = env::current_exe().context("cannot find the program itself")?;
    let words: Vec<_> = env::args_os().skip(1).collect();
    Ok(Box::new(move || {
        check(&program, world.as_deref()).map_err(|error| format!("{error:#}"))?;
        let mut command = Command::new(&program);
        command.args(&words).arg("--as-game");
        Ok(command)
    }))
}

/// Whether a game could begin now. The one that runs would be gone before that shows.
fn check(program: &Path, world: Option<&Path>) -> Result<()> {
    let found = program.metadata();
    found.with_context(|| format!("{} is gone", program.display()))?;
    world.map(super::read_world).transpose()?;
    Ok(())
}

/// The game itself. The doors say when it ends, whatever the terminal tells both.
async fn play(options: Options) -> Result<ExitCode> {
    let link = std::io::stdin().as_fd().try_clone_to_owned()?;
    mud::run(options, UnixStream::from(link))
        .await
        .context("cannot start the game")?;
    Ok(ExitCode::SUCCESS)
}

/// Where regions meet: whoever names an actor's port means the region that it belongs to.
async fn regions(addresses: Vec<String>) -> Result<Vec<String>> {
    let mut regions = Vec::new();
    for address in addresses {
        let mut stub = geo::Client::new(geo::Always::new(&address)).stub()?;
        let status =
            tokio::time::timeout(LOOKUP_TIMEOUT, stub.status(geo::proto::StatusRequest {}));
        let status = status.await.ok().and_then(Result::ok);
        // The port for other regions knows no such call, and one that isn't there yet says nothing.
        regions.push(status.map_or(address, |status| status.into_inner().address));
    }
    Ok(regions)
}
