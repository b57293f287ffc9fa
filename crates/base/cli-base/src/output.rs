//! Printing that does not panic on a write error.
//!
//! `println!` panics if its stream is closed or full. That would stop a server whose log reader has
//! gone, skip a command's cleanup, and replace its exit code.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

use anyhow::{Result, bail};
use tokio::sync::Notify;

/// The first error of [`print()`], other than a closed pipe.
static FAILURE: OnceLock<io::Error> = OnceLock::new();
static CLOSED: Notify = Notify::const_new();

/// Prints a line to standard output, with [`output::print`](crate::output::print()).
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => {
        $crate::output::print(format_args!("{}\n", format_args!($($text)*)))
    };
}

/// Prints a line to standard error, if that is possible.
#[macro_export]
macro_rules! note {
    ($($text:tt)*) => {
        $crate::output::note(format_args!($($text)*))
    };
}

/// Prints to standard output. A closed pipe, as after `head`, is no error; [`check`] reports others.
pub fn print(text: Arguments<'_>) {
    if crate::log::is_stdout_stalled() {
        tracing::warn!(
            "standard output is full, so this was not printed: {}",
            text.to_string().trim_end()
        );
    } else if let Err(error) = Report.write_fmt(text) {
        FAILURE.get_or_init(|| error);
        CLOSED.notify_one();
    }
}

/// Prints a line to standard error in one write, so that lines of several processes don't mix.
pub fn note(line: Arguments<'_>) {
    crate::log::write_line(line);
}

/// Waits until printing has failed. It ends a command that does nothing but print.
pub async fn closed() {
    CLOSED.notified().await;
}

/// Called when a command has ended.
///
/// # Errors
///
/// If some of its output was lost, other than in a closed pipe.
pub fn check() -> Result<()> {
    if let Some(error) = FAILURE.get() {
        bail!("cannot write to standard output: {error}");
    }
    Ok(())
}

/// Standard output for a command whose exit code is a result, which a closed pipe must not change.
#[derive(Clone, Copy, Debug)]
pub struct Report;

impl Write for Report {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        unless_closed(io::stdout().write(bytes), bytes.len())
    }

    fn write_fmt(&mut self, text: Arguments<'_>) -> io::Result<()> {
        unless_closed(io::stdout().write_fmt(text), ())
    }

    fn flush(&mut self) -> io::Result<()> {
        unless_closed(io::stdout().flush(), ())
    }
}

fn unless_closed<T>(written: io::Result<T>, instead: T) -> io::Result<T> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            CLOSED.notify_one();
            Ok(instead)
        }
        written => written,
    }
}
