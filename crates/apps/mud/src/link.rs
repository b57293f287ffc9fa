//! The protocol between the listener process and the game process.
//!
//! Messages are lines of JSON on a Unix socket. After a restart the two ends may be different
//! versions of the program.

use std::io;

use mud_core::{SessionId, Shown};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// A message from the listeners.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    Connect {
        id: SessionId,
        /// The client's address.
        source: String,
        arrival: Arrival,
        /// The client draws maps.
        draws: bool,
    },
    /// A line of input.
    Line(SessionId, String),
    Gone(SessionId),
    /// Asks the game to save its state and stop, with an optional announcement.
    Rest(Option<String>),
}

/// The origin of a connection.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Arrival {
    /// A new connection; true if the client uses a screen reader.
    New(bool),
    /// With a valid resume token for this player.
    Back(String),
    /// Open since before this instance started; with the player, if signed in.
    Stays(Option<String>),
}

/// A message from the game.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum GameMessage {
    /// The game is ready, and other regions join it at this address.
    Ready(String),
    Show(SessionId, Vec<Shown>),
    /// An administrator has requested a restart.
    Restart(SessionId),
}

/// The recipient of a pause notice: [`GameMessage::Show`] with text begins a pause, and without
/// text ends it. Older listeners ignore an unknown connection, but would reject a new message type.
pub(crate) const PAUSE_NOTICE: SessionId = SessionId(u64::MAX);

/// The read half of the link.
#[derive(Debug)]
pub(crate) struct Inbox {
    stream: BufReader<OwnedReadHalf>,
    line: Vec<u8>,
}

/// The write half of the link.
#[derive(Debug)]
pub(crate) struct Outbox {
    stream: OwnedWriteHalf,
    bytes: Vec<u8>,
}

/// Splits a socket into its read and write halves.
pub(crate) fn ends(stream: UnixStream) -> (Inbox, Outbox) {
    let (reader, writer) = stream.into_split();
    let inbox = Inbox { stream: BufReader::with_capacity(1 << 16, reader), line: Vec::new() };
    let outbox = Outbox { stream: writer, bytes: Vec::new() };
    (inbox, outbox)
}

impl Inbox {
    /// The next message; `None` when the peer has closed the link.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        self.line.clear();
        let count = self.stream.read_until(b'\n', &mut self.line).await?;
        if count == 0 {
            return Ok(None);
        }
        Ok(Some(serde_json::from_slice(&self.line)?))
    }
}

impl Outbox {
    /// Appends a message to the send buffer.
    pub(crate) fn put(&mut self, message: &impl Serialize) {
        serde_json::to_writer(&mut self.bytes, message)
            .expect("messages are made of strings and numbers");
        self.bytes.push(b'\n');
    }

    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let sent = self.stream.write_all(&self.bytes).await;
        self.bytes.clear();
        sent
    }
}
