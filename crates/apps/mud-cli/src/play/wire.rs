//! The `WebSocket` connection to the server, with automatic reconnection.

use core::time::Duration;
use std::io;

use anyhow::Result;
use cli_base::error::Hint;
use futures_util::{SinkExt as _, StreamExt as _};
use listen::{Stream, Tls};
use mud_core::{Scene, Vitals};
use serde::Deserialize;
use serde_json::json;
use stdx::Backoff;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error, Message};

/// The reconnection backoff.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

type Socket = WebSocketStream<Stream>;

/// A message from the server.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ServerMessage {
    /// A paragraph: pieces with their styles.
    Text(Vec<(String, String)>),
    /// The prompt.
    Prompt(String),
    /// Whether input must be hidden.
    Secret(bool),
    /// Whether screen reader mode is on.
    Reader(bool),
    /// A token for resuming after a lost connection.
    Pass(String),
    /// The player's room.
    Scene(Scene),
    /// The player's status.
    Vitals(Vitals),
    /// The session has ended.
    End(bool),
    /// Generated locally: whether the connection is up.
    #[serde(skip)]
    Connected(bool),
}

/// The server to connect to.
#[derive(Debug)]
pub(super) struct Target {
    address: String,
    /// The path under which a proxy serves the game, without a final slash.
    prefix: String,
    tls: Option<Tls>,
}

impl Target {
    /// Accepts host:port or a URL.
    pub(super) fn new(address: &str, tls: Option<Tls>) -> Self {
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let (address, prefix) = address.split_at(address.find('/').unwrap_or(address.len()));
        Self { address: address.to_owned(), prefix: prefix.trim_end_matches('/').to_owned(), tls }
    }

    pub(super) async fn connect(&self) -> Result<Socket> {
        let hint = "is `kontiki mud serve` running there, and is this the port of its --web?";
        let unreachable = |why: String| {
            let text = format!("there is no game at {}{}: {why}", self.address, self.prefix);
            Hint::new(text, hint)
        };
        let connected = async {
            let stream = match &self.tls {
                Some(tls) => tls.connect(&self.address).await?,
                None => TcpStream::connect(&self.address).await?.into(),
            };
            let address = format!("ws://{}{}/play", self.address, self.prefix);
            let greeted = tokio_tungstenite::client_async(address, stream).await;
            let (socket, _) = greeted.map_err(|error| match error {
                Error::Http(answer) if answer.status() == 400 && self.tls.is_none() => {
                    io::Error::other(
                        "the server requires TLS (pass --tls-dir with a directory that holds its \
                         ca.crt), or a proxy does not forward WebSocket upgrades",
                    )
                }
                error => io::Error::other(error),
            })?;
            Ok::<_, io::Error>(socket)
        };
        match timeout(CONNECT_TIMEOUT, connected).await {
            Ok(Ok(socket)) => Ok(socket),
            Ok(Err(error)) => Err(unreachable(error.to_string()).into()),
            Err(_) => Err(unreachable("the connection timed out".to_owned()).into()),
        }
    }
}

/// Relays input and server messages until the session ends or the receiver is dropped.
pub(super) async fn converse(
    target: Target,
    mut socket: Socket,
    mut typed: mpsc::Receiver<String>,
    news: mpsc::Sender<ServerMessage>,
) {
    let mut pass = None;
    loop {
        if talk(&mut socket, &mut pass, &mut typed, &news).await {
            return;
        }
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        socket = loop {
            if news.send(ServerMessage::Connected(false)).await.is_err() {
                return;
            }
            sleep(backoff.advance()).await;
            if let Ok(socket) = target.connect().await {
                break socket;
            }
        };
    }
}

/// Serves one connection. Returns true if there is no need to reconnect.
async fn talk(
    socket: &mut Socket,
    pass: &mut Option<String>,
    typed: &mut mpsc::Receiver<String>,
    to: &mpsc::Sender<ServerMessage>,
) -> bool {
    let hello = json!({ "pass": pass.as_deref() }).to_string();
    if socket.send(Message::text(hello)).await.is_err() {
        return false;
    }
    if to.send(ServerMessage::Connected(true)).await.is_err() {
        return true;
    }
    loop {
        tokio::select! {
            message = socket.next() => {
                let Some(Ok(message)) = message else {
                    return false;
                };
                let Message::Text(text) = message else {
                    continue;
                };
                // A newer server may send unknown messages.
                let Ok(news) = serde_json::from_str::<ServerMessage>(&text) else {
                    continue;
                };
                if let ServerMessage::Pass(new) = &news {
                    *pass = Some(new.clone());
                }
                let is_last = matches!(news, ServerMessage::End(_));
                if to.send(news).await.is_err() || is_last {
                    return true;
                }
            }
            line = typed.recv() => {
                let Some(line) = line else {
                    return true;
                };
                let line = json!({ "line": line }).to_string();
                if socket.send(Message::text(line)).await.is_err() {
                    return false;
                }
            }
        }
    }
}
