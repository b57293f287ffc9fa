//! The request log on standard output, written by a dedicated thread.

use std::io::Write as _;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// Lines queued for a slow terminal; further ones are dropped.
const WAITING_MAX: usize = 10_000;

/// Lines within this interval are printed in one batch.
const TOGETHER: Duration = Duration::from_millis(5);

/// Prints lines to standard output without blocking the caller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Console(Option<SyncSender<String>>);

impl Console {
    /// A console that prints nothing.
    #[must_use]
    pub const fn silent() -> Self {
        Self(None)
    }

    /// A console that prints until the program ends or its output is closed.
    ///
    /// # Errors
    ///
    /// If its thread cannot be started.
    pub fn printing() -> std::io::Result<Self> {
        let (sender, lines) = sync_channel::<String>(WAITING_MAX);
        let print = move || {
            while let Ok(line) = lines.recv() {
                let mut text = line + "\n";
                for line in lines.try_iter() {
                    text.push_str(&line);
                    text.push('\n');
                }
                let mut output = std::io::stdout().lock();
                let printed = output.write_all(text.as_bytes());
                if printed.and_then(|()| output.flush()).is_err() {
                    // The output is closed; the market keeps running.
                    return;
                }
                // Batch the output: a wake-up for each of thousands of lines a second would cost
                // more than printing them.
                thread::sleep(TOGETHER);
            }
        };
        thread::Builder::new().name("console".to_owned()).spawn(print)?;
        Ok(Self(Some(sender)))
    }

    /// Prints a line.
    pub(crate) fn say(&self, line: impl FnOnce() -> String) {
        if let Some(lines) = &self.0 {
            drop(lines.try_send(line()));
        }
    }
}
