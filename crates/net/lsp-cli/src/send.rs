//! `kontiki lsp send`: sends a file, or lines of text.

use std::fs::File;
use std::io::{self, BufRead as _, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use cli_base::error::Hint;
use cli_base::note;
use cli_base::process::Signals;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use lsp::{Client, Config, Version};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::shutdown::{self, Delivery};
use super::{ProtocolArgs, ServerArgs, counted, version_name};

/// The chunk size in version 2: many datagrams, for low overhead.
const CHUNK_BYTES_V2: usize = 16 << 10;
/// The send queue's limit for a file. It is small, so that the progress bar tracks the data
/// actually sent.
const QUEUE_BYTES: usize = 256 << 10;
/// The progress bar's refresh rate.
const REDRAWS_PER_SECOND: u8 = 10;

/// Send a file to `kontiki lsp recv --into`, or each line of standard input as a message.
///
/// With a file, exits once the receiver has stored it. Ctrl-C delivers the queued lines, prints
/// their number and exits; it aborts a file transfer with exit code 1.
#[derive(Args, Clone, Debug)]
pub(crate) struct SendArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// The file; without it, lines come from standard input
    file: Option<PathBuf>,
    #[command(flatten)]
    protocol: ProtocolArgs,
}

/// The first message of a file transfer, which describes the file.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) struct Header {
    /// The format version. In version 1, only the file's chunks follow, in order.
    pub(super) kontiki_file: u32,
    pub(super) bytes: u64,
}

impl Header {
    pub(super) fn parse(message: &[u8]) -> Option<Self> {
        // Serde would also accept an array, such as the line `[1,2]`.
        let object = Some(message).filter(|it| it.starts_with(b"{"))?;
        serde_json::from_slice(object).ok()
    }
}

/// The receiver's reply to a file transfer.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Receipt {
    Stored { bytes: u64 },
    Failed { why: String },
}

/// A file to send.
struct Source {
    path: PathBuf,
    contents: Box<dyn Read + Send>,
    bytes: u64,
}

impl Source {
    /// Opens a file whose length is known, since the header announces it.
    fn open(path: &Path) -> Result<Self> {
        let unreadable = || format!("cannot read {}", path.display());
        let no_length = || {
            Hint::new(
                format!("{} is not a regular file of known length", path.display()),
                "save the data to a file, and send that",
            )
        };
        // Before it is opened: opening a pipe waits for a writer.
        ensure!(path.metadata().with_context(unreadable)?.is_file(), no_length());
        let mut file = File::open(path).with_context(unreadable)?;
        let bytes = file.metadata().with_context(unreadable)?.len();
        // The files in /proc claim to be empty.
        ensure!(bytes > 0 || file.read(&mut [0]).with_context(unreadable)? == 0, no_length());
        Ok(Self { path: path.to_owned(), contents: Box::new(file), bytes })
    }
}

pub(crate) async fn run(args: SendArgs) -> Result<ExitCode> {
    let source = args.file.as_deref().map(Source::open).transpose()?;
    let mut signals = shutdown::signals()?;
    let config = with_short_queue(args.protocol.config(), source.as_ref());
    let client = tokio::select! {
        client = args.server.connect(config) => client?,
        () = signals.asked() => {
            note!("interrupted before connecting: nothing was sent");
            return Ok(ExitCode::from(1));
        }
    };
    match source {
        Some(source) => file(&client, source, &mut signals).await,
        None => lines(&client, &mut signals).await,
    }
}

/// Shortens the send queue. It must still hold the longest message: a chunk of the file, or a line.
const fn with_short_queue(mut config: Config, file: Option<&Source>) -> Config {
    if file.is_some() {
        config.core.message_bytes_max = QUEUE_BYTES / 2;
    }
    config.core.send_bytes_max = 2 * config.core.message_bytes_max;
    config
}

async fn file(client: &Client, source: Source, signals: &mut Signals) -> Result<ExitCode> {
    let version = client.stats().and_then(|stats| stats.version);
    let bar = progress(0, version_name(version))?;
    let stored = tokio::select! {
        stored = send_file(client, source, version, &bar) => Some(stored),
        () = signals.asked() => None,
    };
    // Read the position first: finishing moves the bar to its end.
    let sent = bar.position();
    bar.finish_and_clear();
    // Close even after a failure, to tell the peer that no more data is coming.
    let closed = shutdown::close(client, signals).await;
    let Some(stored) = stored else {
        let bytes = bar.length().unwrap_or(0);
        note!("interrupted after {sent} of {bytes} bytes: the receiver did not confirm the file");
        return Ok(ExitCode::from(1));
    };
    let (bytes, took) = stored?;
    // The file is stored, so the delivery status of the close is ignored.
    closed?;
    print_rate("sent", bytes, took);
    Ok(ExitCode::SUCCESS)
}

/// Waits until the receiver has stored the file. Returns its length and the elapsed time.
async fn send_file(
    client: &Client,
    mut source: Source,
    version: Option<Version>,
    bar: &ProgressBar,
) -> Result<(u64, Duration)> {
    let bytes = source.bytes;
    let header = Header { kontiki_file: 1, bytes };
    bar.set_length(bytes);
    let started = Instant::now();
    client.write(serde_json::to_vec(&header)?.into()).await?;
    let chunk = match version {
        Some(Version::V2) => CHUNK_BYTES_V2,
        Some(Version::V1) | None => 1_000,
    };
    let writing = async {
        let mut left = bytes;
        while left > 0 {
            let wanted = usize::try_from(left).unwrap_or(chunk).min(chunk);
            let mut piece = vec![0; wanted];
            source.contents.read_exact(&mut piece).with_context(|| {
                format!("cannot read {bytes} bytes of {}", source.path.display())
            })?;
            if let Err(error) = client.write(piece.into()).await {
                return anyhow::Ok(Some(error));
            }
            left -= wanted as u64;
            bar.inc(wanted as u64);
        }
        Ok(None)
    };
    // A peer whose replies are not read may stop reading too, as an echo server does.
    let (receipt, refused) = tokio::select! {
        refused = writing => {
            let refused = refused?;
            (client.read().await, refused)
        }
        Ok(receipt) = client.read() => (Ok(receipt), None),
    };
    // A receiver that rejects the file sends the reason, and closes before all data is written.
    let receipt = match (receipt, refused) {
        (Ok(receipt), _) => receipt,
        (Err(_), Some(error)) => return Err(error.into()),
        (Err(error), None) => return Err(error).context("the receiver sent no receipt"),
    };
    match serde_json::from_slice(&receipt).context("the peer is not `kontiki lsp recv`")? {
        Receipt::Failed { why } => bail!("the receiver did not store the file: {why}"),
        Receipt::Stored { bytes: stored } => {
            ensure!(stored == bytes, "{stored} of {bytes} bytes were stored");
        }
    }
    Ok((bytes, started.elapsed()))
}

/// A progress bar on stderr, shown only on a terminal.
pub(super) fn progress(bytes: u64, what: &str) -> Result<ProgressBar> {
    let target = ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
    let bar = ProgressBar::with_draw_target(Some(bytes), target);
    let style = "{msg}  {wide_bar} {bytes}/{total_bytes}  {binary_bytes_per_sec}  {eta} left";
    bar.set_style(ProgressStyle::with_template(style)?);
    bar.set_message(what.to_owned());
    Ok(bar)
}

pub(super) fn print_rate(did: &str, bytes: u64, took: Duration) {
    let seconds = took.as_secs_f64().max(1e-9);
    #[expect(clippy::cast_precision_loss, reason = "for people")]
    let megabits = bytes as f64 * 8.0 / 1e6 / seconds;
    note!("{did} {bytes} bytes in {seconds:.2} s: goodput {megabits:.2} Mbit/s");
}

/// The lines that were queued, and how many of the first ones are known to be acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    sent: u64,
    delivered: u64,
}

async fn lines(client: &Client, signals: &mut Signals) -> Result<ExitCode> {
    let mut counts = Counts::default();
    let ended = tokio::select! {
        ended = send_lines(client, read_lines(io::stdin()), &mut counts) => Some(ended),
        () = signals.asked() => None,
    };
    let Counts { sent, delivered } = counts;
    let interrupted = ended.is_none();
    // Also after a bad line: those before it are still queued.
    let delivery = shutdown::close(client, signals).await;
    // A connection that was lost before the close no longer counts its unacknowledged messages.
    ended.transpose().with_context(|| match &delivery {
        Ok(whole @ Delivery::Whole) => format!("sent {}; {whole}", counted(sent)),
        _ => format!("queued {}; those after {delivered} may not have arrived", counted(sent)),
    })?;
    let delivery = delivery?;
    if interrupted || delivery != Delivery::Whole {
        note!("sent {}; {delivery}", counted(sent));
    }
    Ok(delivery.code())
}

/// More than any message may have, so a line that is cut here is refused.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Reads on a separate thread: interactive input may block, and must not delay heartbeats.
fn read_lines(input: impl Read + Send + 'static) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (lines, queue) = mpsc::channel(64);
    std::thread::spawn(move || {
        let mut input = io::BufReader::new(input);
        loop {
            let mut line = Vec::new();
            let read = (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            line.pop_if(|last| *last == b'\n');
            if matches!(read, Ok(0)) || lines.blocking_send(read.map(|_| line)).is_err() {
                return;
            }
        }
    });
    queue
}

async fn send_lines(
    client: &Client,
    mut queue: mpsc::Receiver<io::Result<Vec<u8>>>,
    counts: &mut Counts,
) -> Result<()> {
    let writing = async {
        while let Some(line) = queue.recv().await {
            let line = line.context("cannot read standard input")?;
            client.write(Bytes::from(line)).await?;
            counts.sent += 1;
            // None is pending either once the connection is lost.
            if let Some(pending @ 1..) = client.stats().map(|stats| stats.pending as u64) {
                counts.delivered = counts.sent - pending;
            }
        }
        Ok(())
    };
    // The peer's messages are discarded, also while a write waits: an echo server stops reading
    // when its replies are not read.
    let discarding = async {
        loop {
            if let Err(error) = client.read().await {
                return error;
            }
        }
    };
    tokio::select! {
        written = writing => written,
        lost = discarding => Err(lost.into()),
    }
}

#[cfg(test)]
mod tests {
    use lsp::{Protocol, Server};

    use super::*;
    use crate::echo::{Echoed, echo};

    /// A client of an echo server. All their queues are short.
    async fn echoed_client() -> Client {
        let mut config = Config::default();
        config.core.protocol = Protocol::V2;
        config.core.message_bytes_max = CHUNK_BYTES_V2;
        config.core.send_bytes_max = 2 * CHUNK_BYTES_V2;
        config.core.receive_bytes_max = 2 * CHUNK_BYTES_V2;
        let local = "127.0.0.1:0".parse().unwrap();
        let server = Server::bind(local, config.clone()).await.unwrap();
        let address = server.local_addr();
        tokio::spawn(async move { echo(&server, true, &mut Echoed::default()).await });
        Client::connect(address, config).await.unwrap()
    }

    #[test]
    fn a_line_with_two_numbers_is_not_a_header() {
        let header = Header::parse(br#"{"kontiki_file":1,"bytes":7}"#);
        assert_eq!(header.map(|it| it.bytes), Some(7));
        assert_eq!(Header::parse(b"[1,0]"), None);
    }

    #[test]
    fn a_line_without_an_end_is_cut() {
        let line = read_lines(io::repeat(b'x')).blocking_recv().unwrap();
        assert_eq!(line.unwrap().len() as u64, LINE_BYTES_MAX);
    }

    #[tokio::test]
    async fn a_peer_that_replies_does_not_block_the_sender() {
        let source =
            Source { path: PathBuf::new(), contents: Box::new(io::repeat(0)), bytes: 1 << 30 };
        let (client, bar) = (echoed_client().await, ProgressBar::hidden());
        let error = send_file(&client, source, Some(Version::V2), &bar).await.unwrap_err();
        assert_eq!(error.to_string(), "the peer is not `kontiki lsp recv`");

        let text = ("x".repeat(CHUNK_BYTES_V2) + "\n").repeat(100);
        let (lines, mut counts) = (read_lines(io::Cursor::new(text)), Counts::default());
        send_lines(&echoed_client().await, lines, &mut counts).await.unwrap();
        assert_eq!(counts.sent, 100);
        // The queue holds at most two lines.
        assert!((98..100).contains(&counts.delivered), "{counts:?}");
    }

    #[test]
    fn only_a_file_of_known_length_is_sent() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(Source::open(&directory.join("Cargo.toml")).unwrap().bytes > 0);
        for path in [directory, Path::new("/dev/zero"), Path::new("/proc/self/status")] {
            assert!(Source::open(path).is_err(), "{}", path.display());
        }
    }

    #[test]
    fn a_line_may_be_as_long_as_any_message() {
        let mut config = with_short_queue(Config::default(), None).core;
        config.protocol = Protocol::V2;
        assert_eq!(config.validate().unwrap().message_bytes_max, 1 << 20);
    }
}
