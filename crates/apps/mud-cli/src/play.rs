//! `kontiki mud play`: the terminal client.

mod app;
mod lines;
mod map;
mod screen;
mod wire;

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use cli_base::note;
use listen::{Demand, Tls};
use tokio::sync::mpsc;

use wire::Target;

/// Capacity of the queues of input lines and of server messages.
const LINES_MAX: usize = 1_024;

/// The command that signs out.
const QUIT: &str = "quit";

/// Play the text game in this terminal, with a map and a progress display.
///
///   kontiki mud play                                   # a server on this machine
///   kontiki mud play game.example.org:443 --tls-dir certificates
///
/// Up and Down recall input, Tab completes, Page Up and Page Down scroll, and Ctrl-C quits.
/// On a pipe it prints plain text, and exits when all input has been processed:
///
///   printf 'ann\nyes\nsecret1\nsecret1\nno\nlook\n' | kontiki mud play
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct PlayArgs {
    /// The --web address of `kontiki mud serve`; also as --endpoint
    #[arg(default_value = "127.0.0.1:4001", value_name = "ADDR")]
    address: String,
    /// Print plain lines, for screen readers and simple terminals
    #[arg(long)]
    plain: bool,
    /// Use TLS, trusting the CA in ca.crt in this directory
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
}

pub(super) async fn run(args: PlayArgs) -> Result<ExitCode> {
    let tls = args.tls_dir.as_ref();
    let tls = tls.map(|dir| Tls::open(dir, Demand::Always)).transpose()?;
    let target = Target::new(&args.address, tls);
    // Connect before drawing the screen, so that a connection error is printed plainly.
    let socket = target.connect().await?;
    let (typed, to_send) = mpsc::channel(LINES_MAX);
    let (said, news) = mpsc::channel(LINES_MAX);
    tokio::spawn(wire::converse(target, socket, to_send, said));
    if args.plain || !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        if !lines::play(typed, news).await? {
            note!("the session ended without a sign-in");
            return Ok(ExitCode::from(1));
        }
    } else {
        screen::play(typed, news).await?;
    }
    Ok(ExitCode::SUCCESS)
}
