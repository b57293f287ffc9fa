//! Writes log lines without waiting for a reader that has stopped reading.
//!
//! The stream stays in blocking mode, because other processes share it. Each write is preceded by
//! `poll`, and is small enough not to block after it.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;

/// A writable pipe has room for this much (`PIPE_BUF` in pipe(7)).
const CHUNK_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };

/// A reader that frees no room for this long counts as stalled, until it does.
pub(super) const STALL: Duration = Duration::from_millis(200);

/// A stream that drops lines while it is full.
#[derive(Debug)]
pub(super) struct Lossy {
    stream: File,
    /// Lines dropped since the last complete one.
    dropped: u64,
    /// The stream ends within a line.
    is_torn: bool,
}

impl Lossy {
    pub(super) const fn new(stream: File) -> Self {
        Self { stream, dropped: 0, is_torn: false }
    }

    /// Writes a line, including its newline. After a gap, `notice` makes a line that reports the
    /// number of dropped lines.
    pub(super) fn write(&mut self, line: &[u8], notice: impl FnOnce(u64) -> String) {
        if self.dropped > 0 && has_room(&self.stream, Duration::ZERO) {
            let newline = if self.is_torn { "\n" } else { "" };
            let text = format!("{newline}{}\n", notice(self.dropped));
            if self.try_write(text.as_bytes()).is_ok() {
                self.dropped = 0;
            }
        }
        if self.dropped > 0 || self.try_write(line).is_err() {
            self.dropped += 1;
        }
    }

    fn try_write(&mut self, line: &[u8]) -> io::Result<()> {
        for chunk in line.chunks(CHUNK_BYTES) {
            if !has_room(&self.stream, STALL) {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.stream.write_all(chunk)?;
            self.is_torn = !chunk.ends_with(b"\n");
        }
        Ok(())
    }
}

/// Also true for a closed stream, or one that cannot be polled: the write then decides.
pub(super) fn has_room(stream: &impl AsFd, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).ok();
    let mut streams = [PollFd::new(stream, PollFlags::OUT)];
    retry_on_intr(|| poll(&mut streams, timeout.as_ref())) != Ok(0)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn lines_that_a_stalled_reader_misses_are_counted() {
        for length in [100, 10_001] {
            let (mut reader, writer) = io::pipe().unwrap();
            let mut log = Lossy::new(OwnedFd::from(writer).into());
            let (line, notice) = ("x".repeat(length), |count| format!("{count}"));
            for _ in 0..20_000 {
                log.write(format!("{line}\n").as_bytes(), notice);
            }
            let mut read = vec![0; 2 << 20];
            let count = reader.read(&mut read).unwrap();
            read.truncate(count);
            log.write(b"last\n", notice);
            drop(log);
            reader.read_to_end(&mut read).unwrap();
            let lines = Vec::from_iter(str::from_utf8(&read).unwrap().lines());
            let whole = lines.iter().filter(|it| **it == line).count();
            assert!(whole > 0 && lines.len() <= whole + 3);
            assert!(lines.ends_with(&[&(20_000 - whole).to_string(), "last"]));
        }
    }
}
