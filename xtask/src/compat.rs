//! `cargo xtask compat`: installs Redis applications, and runs `compat/harness.py` on them.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::sh;

const REQUIREMENTS: &str = "xtask/src/compat/requirements.txt";
const VENV: &str = "target/compat/python";
/// arq needs an older redis-py than Celery does.
const ARQ_VENV: &str = "target/compat/arq";
const ARQ: &str = "arq>=0.26,<1";
const NODE_PREFIX: &str = "target/compat/node";

const NODE_PACKAGES: [&str; 5] =
    ["bullmq@6", "ioredis@6", "socket.io@4", "socket.io-client@4", "@socket.io/redis-adapter@8"];

/// An application that the harness can run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
#[expect(missing_docs, reason = "clap would print them, and the names say everything")]
pub enum Application {
    Celery,
    Rq,
    Arq,
    Dramatiq,
    DjangoRedis,
    Bullmq,
    SocketIo,
    Sidekiq,
    Laravel,
}

/// Arguments of `cargo xtask compat`.
#[derive(Args, Debug)]
pub struct CompatArgs {
    /// The applications to run [default: all]. Sidekiq and Laravel are Debian packages, which need
    /// root or sudo to install.
    #[arg(value_enum)]
    applications: Vec<Application>,
    /// The number of groups that the keys are spread over.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    groups: u8,
    /// The number of jobs for each application.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..))]
    jobs: u32,
    /// The number of waiting jobs that are then removed with one call, where that exists.
    #[arg(long, default_value_t = 50_000)]
    drain: u32,
}

/// Installs and runs the selected applications.
pub fn run(args: &CompatArgs) -> Result<()> {
    let applications = match &args.applications[..] {
        [] => Application::value_variants(),
        named => named,
    };
    applications.iter().try_for_each(|it| install(*it))?;
    let mut words = vec![
        "xtask/src/compat/harness.py".to_owned(),
        format!("--binary={}", std::path::absolute(sh::build_kontiki()?)?.display()),
        format!("--python={VENV}/bin/python"),
        format!("--arq-python={ARQ_VENV}/bin/python"),
        format!("--groups={}", args.groups),
        format!("--jobs={}", args.jobs),
        format!("--drain={}", args.drain),
    ];
    let names = applications.iter().filter_map(ValueEnum::to_possible_value);
    words.extend(names.map(|it| it.get_name().to_owned()));
    let modules = node_modules();
    sh::run("python3", &words, &[("NODE_PATH", &modules.to_string_lossy())])
}

/// The value of `NODE_PATH` for the Node.js applications.
pub fn node_modules() -> PathBuf {
    sh::root().join(NODE_PREFIX).join("node_modules")
}

/// Installs an application, unless it is installed.
pub fn install(application: Application) -> Result<()> {
    use Application::{Arq, Bullmq, Celery, DjangoRedis, Dramatiq, Laravel, Rq, Sidekiq, SocketIo};
    match application {
        Celery | Rq | Dramatiq | DjangoRedis => {
            let wanted = fs::read_to_string(sh::root().join(REQUIREMENTS))?;
            install_once(VENV, &wanted, || install_python(VENV, &["-r", REQUIREMENTS]))
        }
        Arq => install_once(ARQ_VENV, ARQ, || install_python(ARQ_VENV, &[ARQ])),
        Bullmq | SocketIo => install_once(NODE_PREFIX, &NODE_PACKAGES.join(" "), || {
            let npm = ["install", "--prefix", NODE_PREFIX, "--ignore-scripts"];
            let quiet = ["--no-audit", "--no-fund", "--loglevel=error"];
            sh::run("npm", &[&npm[..], &quiet, &NODE_PACKAGES].concat(), &[])
        }),
        Sidekiq => install_debian(&["ruby-sidekiq"]),
        Laravel => install_debian(&["php-cli", "php-redis", "php-illuminate-redis"]),
    }
}

fn install_python(venv: &str, packages: &[&str]) -> Result<()> {
    sh::run("python3", &["-m", "venv", "--clear", venv], &[])?;
    let python = sh::root().join(venv).join("bin/python");
    let pip = [&["-m", "pip", "install", "--quiet"], packages].concat();
    sh::run(&python.to_string_lossy(), &pip, &[])
}

/// Installs into a directory, unless that already has exactly the wanted packages.
fn install_once(directory: &str, wanted: &str, install: impl Fn() -> Result<()>) -> Result<()> {
    let directory = sh::root().join(directory);
    let marker = directory.join("installed");
    if fs::read_to_string(&marker).is_ok_and(|found| found == wanted) {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    install()?;
    Ok(fs::write(marker, wanted)?)
}

fn install_debian(packages: &[&str]) -> Result<()> {
    if sh::have("dpkg", &[&["--status"], packages].concat()) {
        return Ok(());
    }
    ensure!(
        sh::have("apt-get", &["--version"]),
        "{} can only be installed on Debian or Ubuntu: name the other applications",
        packages.join(", ")
    );
    let runner = if rustix::process::geteuid().is_root() { "env" } else { "sudo" };
    // A fresh system has no package lists. An unreachable third-party source fails the update
    // although the packages are available, so only the installation decides.
    sh::status(runner, &["apt-get", "-qq", "update"], &[])?;
    let apt = ["apt-get", "-qq", "install", "-y", "--no-install-recommends"];
    sh::run(runner, &[&apt[..], packages].concat(), &[])
}
