//! The line-oriented client, for pipes and screen readers.

use core::time::Duration;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use cli_base::{note, say};
use mud_core::COMMAND_COST;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc::{self, error::SendError};
use tokio::time::{Instant, sleep_until};

use crate::play::wire::ServerMessage;

/// After the end of input, the client asks to leave after this much silence. It exceeds an attempt's
/// duration under the classic rules, because older servers take [`QUIT_IF_IDLE`] for `quit`.
const SILENCE: Duration = Duration::from_secs(5);

/// The server ignores this while the player is at work.
const QUIT_IF_IDLE: &str = "quit idle";

/// Half of the lines that the game queues for a connection; it drops any beyond those.
const LINES_AHEAD: u32 = 50;

/// Returns false if something was typed, but the session ended without a sign-in.
pub(super) async fn play(
    typed: mpsc::Sender<String>,
    mut news: mpsc::Receiver<ServerMessage>,
) -> Result<bool> {
    let (end, mut ended) = mpsc::channel::<()>(1);
    let has_typed = Arc::new(AtomicBool::new(false));
    let (lines, flag) = (typed.clone(), Arc::clone(&has_typed));
    std::thread::Builder::new().name("lines".to_owned()).spawn(move || read(&lines, &flag, end))?;
    let mut terminal = Terminal::default();
    // The idle deadline, set at the end of input.
    let mut silent_at = None;
    let (mut is_playing, mut was_late) = (false, false);
    let mut has_played = false;
    loop {
        let due = silent_at.unwrap_or_else(|| Instant::now() + SILENCE);
        let received = tokio::select! {
            received = news.recv() => received,
            // Nothing is ever sent: the sender is dropped at the end of input.
            _ = ended.recv(), if silent_at.is_none() => {
                silent_at = Some(Instant::now() + SILENCE);
                continue;
            }
            () = sleep_until(due), if silent_at.is_some() => {
                // A sign-in, which hashes a password, gets a second period.
                let is_over = match is_playing {
                    true => ask_to_leave(&typed).await.is_err(),
                    false => core::mem::replace(&mut was_late, true),
                };
                if is_over {
                    ensure!(is_playing || !has_played, "the connection was lost mid-session");
                    break;
                }
                silent_at = Some(Instant::now() + SILENCE);
                continue;
            }
            _ = tokio::signal::ctrl_c() => return Ok(true),
        };
        silent_at = silent_at.map(|_| Instant::now() + SILENCE);
        match received {
            Some(ServerMessage::Text(pieces)) => {
                let text: String = pieces.into_iter().map(|(_, text)| text).collect();
                say!("{text}");
            }
            Some(ServerMessage::Prompt(prompt)) if prompt != "> " => say!("{}", prompt.trim_end()),
            Some(ServerMessage::Secret(on)) => terminal.hide(on)?,
            Some(ServerMessage::Vitals(_)) => (is_playing, has_played) = (true, true),
            Some(ServerMessage::Connected(false)) => {
                is_playing = false;
                say!("The connection is lost. Trying again.");
            }
            Some(ServerMessage::End(_)) | None => break,
            Some(_) => {}
        }
        io::stdout().flush()?;
    }
    Ok(has_played || !has_typed.load(Ordering::Relaxed))
}

async fn ask_to_leave(typed: &mpsc::Sender<String>) -> Result<(), SendError<String>> {
    // An empty line cancels a password change, which would take the command for the new password.
    typed.send(String::new()).await?;
    typed.send(QUIT_IF_IDLE.to_owned()).await
}

/// Forwards standard input at the rate at which the game runs it. Dropping `_end` signals its end.
fn read(typed: &mpsc::Sender<String>, has_typed: &AtomicBool, _end: mpsc::Sender<()>) {
    let mut done_at = Instant::now();
    for line in crate::input_lines() {
        has_typed.store(true, Ordering::Relaxed);
        done_at = done_at.max(Instant::now()) + COMMAND_COST;
        let backlog = done_at.duration_since(Instant::now());
        std::thread::sleep(backlog.saturating_sub(COMMAND_COST * LINES_AHEAD));
        if typed.blocking_send(line).is_err() {
            return;
        }
    }
}

/// Turns off the terminal's echo, if there is a terminal, while a secret is typed.
#[derive(Default)]
struct Terminal {
    before: Option<Termios>,
}

impl Terminal {
    fn hide(&mut self, on: bool) -> io::Result<()> {
        let input = io::stdin();
        if !on {
            if let Some(before) = self.before.take() {
                tcsetattr(&input, OptionalActions::Now, &before)?;
            }
        } else if self.before.is_none() && input.is_terminal() {
            let before = tcgetattr(&input)?;
            let mut silent = before.clone();
            silent.local_modes -= LocalModes::ECHO;
            tcsetattr(&input, OptionalActions::Now, &silent)?;
            self.before = Some(before);
        }
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Err(error) = self.hide(false) {
            note!("cannot restore terminal echo; run `stty echo`: {error}");
        }
    }
}
