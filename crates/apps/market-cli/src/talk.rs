//! The interactive mode: reads commands from standard input while listening for callbacks.

use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use cli_base::process::Signals;
use cli_base::{note, say};
use listen::Reach;
use market::client::CallbackListener;
use market::show::{self, View};
use market_proto::classic::v1 as pb;
use tokio::sync::mpsc;

use super::ends::EndArgs;
use super::words::{ask, split};

/// Capacity of the queue of input lines.
const INPUT_MAX: usize = 64;

/// Binds the callback address. With a certificate, remote callers must use TLS.
fn listen(end: &EndArgs, address: &str) -> Result<CallbackListener> {
    let tls = end.place.tls()?.filter(|tls| tls.ends_at().is_some());
    let reach = Reach::of_flags(end.insecure_listen, tls.is_some());
    Ok(CallbackListener::open(address, reach, tls)?)
}

pub(super) async fn hear(end: &EndArgs, address: &str, view: View) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let ear = listen(end, address)?;
    note!("listening at {}", ear.local_addr());
    let print = move |item: &pb::Item| say!("{}", show::notification(item, view));
    let stop = async {
        tokio::select! {
            () = signals.asked() => {}
            () = cli_base::output::closed() => {}
        }
    };
    ear.hear(print, stop).await?;
    Ok(ExitCode::SUCCESS)
}

/// An interactive session on standard input, during which callbacks can arrive.
pub(super) struct Talk {
    lines: mpsc::Receiver<String>,
    signals: Signals,
    /// Whether input comes from a terminal, which needs a prompt.
    is_typed: bool,
}

impl Talk {
    /// Starts a session. Also returns the listen address, with the port that the system chose.
    pub(super) fn begin(end: &EndArgs, mut address: String, view: View) -> Result<(Self, String)> {
        let ear = listen(end, &address)?;
        if address.ends_with(":0") {
            address = ear.local_addr().to_string();
        }
        let print = move |item: &pb::Item| say!("{}", show::notification(item, view));
        tokio::spawn(ear.hear(print, std::future::pending()));
        let (sender, lines) = mpsc::channel(INPUT_MAX);
        // A thread of its own: a read of standard input can't be cancelled.
        let read = move || {
            for line in std::io::stdin().lock().lines() {
                let Ok(line) = line else { return };
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("input".to_owned()).spawn(read)?;
        let talk =
            Self { lines, signals: Signals::new()?, is_typed: std::io::stdin().is_terminal() };
        Ok((talk, address))
    }

    async fn line(&mut self, prompt: &str) -> Result<Option<String>> {
        if self.is_typed {
            write!(std::io::stdout(), "{prompt}")?;
            std::io::stdout().flush()?;
        }
        Ok(tokio::select! {
            line = self.lines.recv() => line,
            () = self.signals.asked() => None,
        })
    }

    /// The next command; `None` at the end of the session.
    pub(super) async fn next(
        &mut self,
        prompt: &str,
        questions: &[(&str, &[(&str, &str)])],
    ) -> Result<Option<Vec<String>>> {
        loop {
            let Some(line) = self.line(prompt).await? else {
                return Ok(None);
            };
            let mut words = match split(&line) {
                Ok(words) if words.is_empty() => continue,
                Ok(words) => words,
                Err(why) => {
                    note!("{why}");
                    continue;
                }
            };
            if matches!(words[0].as_str(), "exit" | "quit") {
                return Ok(None);
            }
            if let (true, [command]) = (self.is_typed, words.as_slice()) {
                for question in ask(command, questions) {
                    let Some(answer) = self.line(&format!("{}: ", question.1)).await? else {
                        return Ok(None);
                    };
                    if !question.0.is_empty() {
                        words.push(question.0.to_owned());
                    }
                    words.push(answer.trim().to_owned());
                }
            }
            return Ok(Some(words));
        }
    }
}
