//! `kontiki lsp recv`: receives from `send`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use cli_base::note;
use cli_base::process::Signals;
use indicatif::ProgressBar;
use lsp::{ConnError, ConnId, Server};
use tokio::task::coop::consume_budget;

use super::send::{Header, Receipt, print_rate, progress};
use super::shutdown::{self, Delivery};
use super::{ListenArgs, ProtocolArgs, counted};

const NOT_A_FILE: &str = "the peer is not `kontiki lsp send` with a file";

const UNCONFIRMED: &str = "the file is stored, but its sender may not know it";

/// Receive a file from `kontiki lsp send`, or print every message as a line.
///
/// Ctrl-C stops either mode. With --into, an incomplete file is discarded and the exit code is 1.
#[derive(Args, Clone, Debug)]
pub(crate) struct ReceiveArgs {
    #[command(flatten)]
    listen: ListenArgs,
    /// Store one file here and exit; without it, messages are printed until interrupted
    #[arg(long, value_name = "FILE")]
    into: Option<PathBuf>,
    /// Replace that file if it exists
    #[arg(long, requires = "into")]
    force: bool,
    #[command(flatten)]
    protocol: ProtocolArgs,
}

pub(crate) async fn run(args: ReceiveArgs) -> Result<ExitCode> {
    let mut signals = shutdown::signals()?;
    let into = args.into.as_deref().map(destination).transpose()?;
    let into = into.map(|path| Target { path, may_replace: args.force });
    into.iter().try_for_each(Target::check)?;
    // A sender of lines takes an acknowledgement as delivery, so it must get none.
    let is_header: fn(&[u8]) -> bool = |first| Header::parse(first).is_some();
    let server = args.listen.bind(&args.protocol.config(), into.is_some().then_some(is_header))?;
    match &into {
        Some(target) => file(&server, target, &mut signals).await,
        None => lines(&server, &mut signals).await,
    }
}

/// Where a file is stored.
#[derive(Debug)]
struct Target {
    path: PathBuf,
    may_replace: bool,
}

impl Target {
    fn check(&self) -> Result<()> {
        let is_free = self.may_replace || !self.path.try_exists()?;
        ensure!(is_free, "{} exists: pass --force to replace it", self.path.display());
        Ok(())
    }
}

/// The file that `--into` names. It is replaced by a rename, which would destroy a device, a pipe or
/// a symbolic link instead of writing to it.
fn destination(path: &Path) -> Result<PathBuf> {
    let unusable = || format!("cannot store a file as {}", path.display());
    match path.metadata() {
        Ok(found) => ensure!(found.is_file(), "{}: it is not a regular file", unusable()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let is_directory = path.as_os_str().as_encoded_bytes().ends_with(b"/");
            ensure!(!is_directory, "{}: it names a directory", unusable());
            directory_of(path).metadata().with_context(unusable)?;
        }
        Err(error) => return Err(error).with_context(unusable),
    }
    if path.is_symlink() {
        return path.canonicalize().with_context(unusable);
    }
    Ok(path.to_owned())
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or_else(|| Path::new("."))
}

async fn lines(server: &Server, signals: &mut Signals) -> Result<ExitCode> {
    let mut printed = Printed::default();
    tokio::select! {
        ended = print_lines(server, &mut printed) => ended?,
        () = signals.asked() => {}
    }
    // A sender takes an acknowledgement as delivery.
    server.refuse_messages();
    let is_complete = tokio::select! {
        ended = print_backlog(server, &mut printed) => ended.map(|()| true)?,
        () = signals.insisted() => false,
    };
    let delivery = shutdown::close_server(server, printed.clients.into_keys(), signals).await?;
    let received = counted(printed.messages);
    ensure!(is_complete, "received {received}; more were in flight, and are lost");
    note!("received {received}");
    Ok(delivery.code())
}

async fn print_lines(server: &Server, printed: &mut Printed) -> Result<()> {
    loop {
        // A backlog never waits, so a signal would never be seen.
        consume_budget().await;
        let (id, message) = server.read().await?;
        printed.take(server, id, message).await?;
    }
}

async fn print_backlog(server: &Server, printed: &mut Printed) -> Result<()> {
    let mut started = Some(Instant::now());
    while let Some((id, message)) = server.try_read()? {
        if started.take_if(|it| it.elapsed() > shutdown::SILENT).is_some() {
            note!("printing the lines that have arrived; Ctrl-C exits now, and loses them");
        }
        printed.take(server, id, message).await?;
        consume_budget().await;
    }
    Ok(())
}

/// Counts of the printed messages.
#[derive(Debug, Default)]
struct Printed {
    messages: u64,
    /// The count for each connected client.
    clients: BTreeMap<ConnId, u64>,
}

impl Printed {
    async fn take(
        &mut self,
        server: &Server,
        id: ConnId,
        message: Result<Bytes, ConnError>,
    ) -> Result<()> {
        let message = match message {
            Ok(message) => message,
            Err(end) => {
                let messages = self.clients.remove(&id).unwrap_or(0);
                note!("{id}: {end}, after {}", counted(messages));
                return Ok(());
            }
        };
        if !self.clients.contains_key(&id) && Header::parse(&message).is_some() {
            note!("{id}: refused a file; pass `--into FILE` to accept one");
            return refuse(server, id, "it only prints messages; it needs --into to accept a file")
                .await;
        }
        let mut out = io::stdout().lock();
        out.write_all(&message)?;
        out.write_all(b"\n")?;
        out.flush()?;
        self.messages += 1;
        *self.clients.entry(id).or_insert(0) += 1;
        Ok(())
    }
}

/// A file in transfer.
struct Arriving {
    from: ConnId,
    file: File,
    bytes: u64,
    expected: u64,
    bar: ProgressBar,
    started: Instant,
}

/// Receives one file into a temporary file beside the target, and renames it when it is complete.
async fn file(server: &Server, target: &Target, signals: &mut Signals) -> Result<ExitCode> {
    // A fixed name could be another receiver's, and one derived from the target's too long.
    let suffix = hex::encode(cli_base::secret::random::<4>()?);
    let temporary = target.path.with_file_name(format!("kontiki.part-{suffix}"));
    let mut arriving = None;
    let stored = tokio::select! {
        stored = receive_file(server, &temporary, target, &mut arriving) => Some(stored),
        () = signals.asked() => None,
    };
    let mut client = None;
    if let Some(unfinished) = arriving {
        unfinished.bar.finish_and_clear();
        client = Some(unfinished.from);
        let why = match &stored {
            Some(Err(error)) => format!("{error:#}"),
            _ => "it was interrupted".to_owned(),
        };
        // This fails if the sender is gone.
        let _sent = refuse(server, unfinished.from, &why).await;
    }
    if !matches!(stored, Some(Ok(()))) {
        // Remove the partial file, which may not exist.
        let _gone = std::fs::remove_file(&temporary);
    }
    let delivery = shutdown::close_server(server, client, signals).await;
    let Some(stored) = stored else {
        note!("interrupted: no file was stored");
        return Ok(ExitCode::from(1));
    };
    stored?;
    if delivery? != Delivery::Whole {
        note!("{UNCONFIRMED}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns once the file is stored under its final name. An incomplete transfer stays in
/// `arriving`.
async fn receive_file(
    server: &Server,
    temporary: &Path,
    target: &Target,
    arriving: &mut Option<Arriving>,
) -> Result<()> {
    // The connections that have passed the server's filter.
    let mut admitted = BTreeSet::new();
    loop {
        // A backlog never waits, so a signal would never be seen.
        consume_budget().await;
        let (id, message) = server.read().await?;
        if message.is_ok() {
            admitted.insert(id);
        } else if !admitted.remove(&id) && matches!(message, Err(ConnError::Closed)) {
            note!("{id}: refused: {NOT_A_FILE}");
        }
        match (&mut *arriving, message) {
            (None, Ok(first)) => match header(&first) {
                Ok(header) => match begin(id, &header, temporary, &target.path) {
                    Ok(file) => *arriving = Some(file),
                    Err(error) => {
                        refuse(server, id, &format!("{error:#}")).await?;
                        return Err(error);
                    }
                },
                // Reject this client, but keep waiting for the real sender.
                Err(error) => {
                    let why = format!("{error:#}");
                    note!("{id}: refused: {why}");
                    refuse(server, id, &why).await?;
                }
            },
            (Some(file), Ok(piece)) if file.from == id => file.take(&piece)?,
            (Some(_), Ok(_)) => refuse(server, id, "another file is being received").await?,
            (Some(file), Err(end)) if file.from == id => {
                bail!("after {} of {} bytes: {end}", file.bytes, file.expected)
            }
            (_, Err(ConnError::Closed | ConnError::ClosedByPeer | ConnError::Lost)) => {}
        }
        if let Some(file) = arriving.take_if(|file| file.bytes == file.expected) {
            let (from, bytes) = (file.from, file.bytes);
            let stored = file.finish(temporary, target);
            let receipt = match &stored {
                Ok(()) => Receipt::Stored { bytes },
                Err(error) => Receipt::Failed { why: format!("{error:#}") },
            };
            let sent = server.write(from, serde_json::to_vec(&receipt)?.into()).await;
            if sent.is_err() && stored.is_ok() {
                note!("{UNCONFIRMED}");
            }
            return stored;
        }
    }
}

fn header(first: &Bytes) -> Result<Header> {
    let header = Header::parse(first).context(NOT_A_FILE)?;
    ensure!(
        header.kontiki_file == 1,
        "unsupported file transfer version {}: expected 1",
        header.kontiki_file
    );
    Ok(header)
}

fn begin(from: ConnId, header: &Header, temporary: &Path, path: &Path) -> Result<Arriving> {
    let name = || temporary.display().to_string();
    let file = File::create_new(temporary).with_context(name)?;
    if let Ok(replaced) = path.metadata() {
        // Only root may give a file away. Setuid and setgid do not pass to a sender's contents.
        let _not_permitted = fchown(&file, Some(replaced.uid()), Some(replaced.gid()));
        let permissions = Permissions::from_mode(replaced.mode() & 0o777);
        file.set_permissions(permissions).with_context(name)?;
    }
    Ok(Arriving {
        from,
        file,
        bytes: 0,
        expected: header.bytes,
        bar: progress(header.bytes, "receiving")?,
        started: Instant::now(),
    })
}

/// Sends the reason for rejecting a file, and closes the connection.
async fn refuse(server: &Server, id: ConnId, why: &str) -> Result<()> {
    let why = why.to_owned();
    let receipt = serde_json::to_vec(&Receipt::Failed { why })?;
    // The client may be gone, or already rejected after its first message.
    if server.write(id, receipt.into()).await.is_ok() {
        let _closed = server.close_conn(id);
    }
    Ok(())
}

impl Arriving {
    fn take(&mut self, piece: &Bytes) -> Result<()> {
        let bytes = self.bytes + piece.len() as u64;
        ensure!(bytes <= self.expected, "received more than the {} announced bytes", self.expected);
        self.file.write_all(piece).context("cannot write the file")?;
        self.bytes = bytes;
        self.bar.set_position(bytes);
        Ok(())
    }

    /// Makes the file durable under its name.
    fn finish(self, temporary: &Path, target: &Target) -> Result<()> {
        let (path, took) = (&target.path, self.started.elapsed());
        self.file.sync_all().context("cannot write the file")?;
        target.check()?;
        std::fs::rename(temporary, path).with_context(|| path.display().to_string())?;
        let directory = directory_of(path);
        File::open(directory)
            .and_then(|directory| directory.sync_all())
            .with_context(|| format!("cannot sync the directory {}", directory.display()))?;
        self.bar.finish_and_clear();
        print_rate("received", self.bytes, took);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_regular_file_is_replaced() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        for path in [directory.join("Cargo.toml"), directory.join("new"), "new".into()] {
            assert_eq!(destination(&path).unwrap(), path);
        }
        for path in
            [directory.into(), directory.join("no/new"), directory.join("new/"), "/dev/zero".into()]
        {
            assert!(destination(&path).is_err(), "{}", path.display());
        }
    }
}
