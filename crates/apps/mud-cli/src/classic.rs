//! `kontiki mud classic`: the coin-mining game of CMU 15-440, project 3.

use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use cli_base::error::Hint;
use cli_base::say;
use mud::proto::classic_client::ClassicClient;
use mud::proto::{PlayRequest, PlayResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Play the coin-mining game of CMU 15-440 (project 3) on any actor of a geo store.
///
///   kontiki geo serve --port 6000
///   kontiki mud classic 127.0.0.1:6001
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ClassicArgs {
    /// An actor's host:port, also as --endpoint. Actors listen on the ports after the --port of
    /// `kontiki geo serve`
    #[arg(default_value = "127.0.0.1:6001", value_name = "ADDR")]
    address: String,
    #[command(flatten)]
    login: geo_cli::Login,
}

pub(super) async fn run(args: ClassicArgs) -> Result<ExitCode> {
    let unreachable = |error: &dyn std::fmt::Display| {
        Hint::new(
            format!("{}: {error}", args.address),
            "is `kontiki geo serve` running, and is this the port of one of its actors?",
        )
    };
    let channel = args.login.client(&args.address)?.signed_channel();
    let channel = channel.map_err(|status| unreachable(&said(&status)))?;
    let (lines, requests) = mpsc::channel(16);
    std::thread::Builder::new().name("lines".to_owned()).spawn(move || read(&lines))?;
    let played = ClassicClient::new(channel).play(ReceiverStream::new(requests)).await;
    let mut responses = played.map_err(|status| unreachable(&said(&status)))?.into_inner();
    let colours = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    while let Some(response) =
        responses.message().await.map_err(|status| unreachable(&said(&status)))?
    {
        print(&response, colours)?;
    }
    say!("");
    Ok(ExitCode::SUCCESS)
}

/// The error message of a status. A port without the game's service sends an empty one.
fn said(status: &tonic::Status) -> &str {
    match status.message() {
        "" => "this port does not serve the game",
        message => message,
    }
}

/// Forwards standard input until it ends. The game continues until it has read all lines.
fn read(lines: &mpsc::Sender<PlayRequest>) {
    for line in super::input_lines() {
        if lines.blocking_send(PlayRequest { line }).is_err() {
            return;
        }
    }
}

fn print(response: &PlayResponse, colours: bool) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for piece in &response.pieces {
        let colour = match piece.style.as_str() {
            "title" => "1",
            "person" => "36",
            "exit" => "32",
            "coins" => "33",
            "good" => "1;32",
            "bad" => "31",
            _ => "",
        };
        if colours && !colour.is_empty() {
            write!(out, "\x1b[{colour}m{}\x1b[0m", piece.text)?;
        } else {
            write!(out, "{}", piece.text)?;
        }
    }
    write!(out, "{}", response.prompt)?;
    out.flush()
}
