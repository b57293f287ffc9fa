//! The web listener: one embedded page, and a `WebSocket` per player.

use core::time::Duration;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::SinkExt as _;
use listen::Arrivals;
use listen::http::Client;
use mud_core::paint::spans;
use mud_core::{SessionId, Shown};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, interval, timeout};

use crate::link::Arrival;
use crate::relay::{Input, RelayHandle};
use crate::server::stopped;
use crate::tokens::Tokens;

const PAGE: &str = include_str!("../web/index.html");

/// The ping interval, and the timeout for the pong.
const PING: Duration = Duration::from_secs(15);
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Timeout for a client's first message, and for each write.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Limit on an incoming frame, and on a message of several frames.
const MESSAGE_BYTES: usize = 16 << 10;
/// The library's default of 128 KiB per connection is far more than a line needs.
const READ_BUFFER_BYTES: usize = 4 << 10;
/// Limit on unsent data, including the pongs for a client that pings and does not read.
const UNSENT_BYTES_MAX: usize = 1 << 20;
const CONNECTIONS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
struct WebState {
    relay: RelayHandle,
    tokens: Arc<Tokens>,
    trusted_proxies: Arc<[IpAddr]>,
    connections: Arc<Semaphore>,
    stop: watch::Receiver<bool>,
}

/// Accepts connections until the server stops.
pub(crate) async fn serve(
    arrivals: Arrivals,
    relay: RelayHandle,
    tokens: Arc<Tokens>,
    trusted_proxies: Vec<IpAddr>,
    mut stop: watch::Receiver<bool>,
) {
    let state = WebState {
        relay,
        tokens,
        trusted_proxies: trusted_proxies.into(),
        connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        stop: stop.clone(),
    };
    let router = Router::new().route("/", get(page)).route("/play", get(play)).with_state(state);
    let shutdown = Box::pin(async move { stopped(&mut stop).await });
    if let Err(error) = listen::http::serve(router, arrivals, shutdown).await {
        tracing::error!("the web listener failed: {error}");
    }
}

async fn page() -> impl IntoResponse {
    // No external resources, and no framing.
    let policy = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; \
                  img-src data:; frame-ancestors 'none'";
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::CACHE_CONTROL, "no-cache"),
        (header::SET_COOKIE, "kontiki_mud=1; Path=/; HttpOnly; SameSite=Strict"),
    ];
    (headers, PAGE)
}

async fn play(
    State(state): State<WebState>,
    ConnectInfo(Client { origin, .. }): ConnectInfo<Client>,
    headers: HeaderMap,
    upgrade: WebSocketUpgrade,
) -> Response {
    if !is_own(&headers) {
        return (StatusCode::FORBIDDEN, "Only the game's own page may connect.\n").into_response();
    }
    let Ok(permit) = Arc::clone(&state.connections).try_acquire_owned() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "The game is full.\n").into_response();
    };
    let peer = client_address(origin.address.ip(), &headers, &state.trusted_proxies);
    upgrade
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_write_buffer_size(UNSENT_BYTES_MAX)
        .max_frame_size(MESSAGE_BYTES)
        .max_message_size(MESSAGE_BYTES)
        .on_upgrade(move |socket| async move {
            let id = state.relay.next_id();
            let relay = state.relay.clone();
            if let Err(error) = talk(socket, id, state, peer).await {
                tracing::debug!("connection {} from {peer}: {error}", id.0);
            }
            relay.send(Input::Gone(id)).await;
            drop(permit);
        })
}

/// Whether a request comes from the game's own page, or not from a browser.
///
/// A proxy may have replaced `Host`. Then the page's cookie decides, which browsers withhold from
/// requests that other sites make.
fn is_own(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|it| it.to_str().unwrap_or_default());
    let Some(origin) = text(header::ORIGIN) else {
        return true;
    };
    let hosts = origin.split_once("://").zip(text(header::HOST));
    let mut cookies = text(header::COOKIE).unwrap_or_default().split(';');
    hosts.is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
        || (headers.contains_key("x-forwarded-for")
            && cookies.any(|it| it.trim() == "kontiki_mud=1"))
}

/// The client's address, by which password attempts are throttled.
///
/// Each proxy appends its peer to `X-Forwarded-For`, so the list is read from the end and only as
/// far as trusted proxies wrote it. Anything before that comes from the client.
fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &[IpAddr]) -> IpAddr {
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let parse = |entry: &[u8]| {
        let entry = core::str::from_utf8(entry).ok()?.trim();
        let with_port = || Some(entry.parse::<SocketAddr>().ok()?.ip());
        entry.parse::<IpAddr>().ok().or_else(with_port)
    };
    let mut address = peer.to_canonical();
    while trusted.iter().any(|proxy| proxy.to_canonical() == address)
        && let Some(previous) = entries.next().and_then(parse)
    {
        address = previous.to_canonical();
    }
    address
}

async fn talk(
    mut socket: WebSocket,
    id: SessionId,
    mut state: WebState,
    peer: IpAddr,
) -> Result<(), axum::Error> {
    // The first message may carry a resume token.
    let Ok(Some(hello)) = timeout(IO_TIMEOUT, socket.recv()).await else {
        return Ok(());
    };
    let hello = parse(&hello?);
    let pass = hello.get("pass").and_then(Value::as_str);
    let returns = pass.and_then(|pass| state.tokens.check(pass));
    let arrival = returns.map_or(Arrival::New(false), Arrival::Back);
    let source = peer.to_string();
    let mut shown = state.relay.connect(id, source, arrival, true).await;
    let mut received_at = Instant::now();
    let mut pings = interval(PING);
    loop {
        tokio::select! {
            message = socket.recv() => {
                let Some(message) = message else {
                    return Ok(());
                };
                received_at = Instant::now();
                let message = parse(&message?);
                if let Some(line) = message.get("line").and_then(Value::as_str)
                    && !state.relay.send(Input::Line(id, line.to_owned())).await
                {
                    return Ok(());
                }
            }
            turn = shown.recv() => {
                let Some(turn) = turn else {
                    return Ok(());
                };
                let is_last = turn.last() == Some(&Shown::End);
                state.tell(&mut socket, turn).await?;
                if is_last {
                    return send(&mut socket, Message::Close(None)).await;
                }
            }
            _ = pings.tick() => {
                if received_at.elapsed() > SILENCE_MAX {
                    return Ok(());
                }
                send(&mut socket, Message::Ping(Vec::new().into())).await?;
            }
            () = stopped(&mut state.stop) => {
                while let Ok(last) = shown.try_recv() {
                    state.tell(&mut socket, last).await?;
                }
                return send(&mut socket, Message::Close(None)).await;
            }
        }
    }
}

async fn send(socket: &mut WebSocket, message: Message) -> Result<(), axum::Error> {
    in_time(socket.send(message)).await
}

/// Applies the write timeout to a send.
async fn in_time(sends: impl Future<Output = Result<(), axum::Error>>) -> Result<(), axum::Error> {
    let sent = timeout(IO_TIMEOUT, sends).await;
    sent.unwrap_or_else(|_| Err(axum::Error::new(io::Error::from(io::ErrorKind::TimedOut))))
}

fn parse(message: &Message) -> Value {
    match message {
        Message::Text(text) => serde_json::from_str(text).unwrap_or(Value::Null),
        _ => Value::Null,
    }
}

impl WebState {
    async fn tell(&self, socket: &mut WebSocket, turn: Vec<Shown>) -> Result<(), axum::Error> {
        let tell = async {
            for shown in turn {
                let text = self.encode(shown).to_string();
                socket.feed(Message::Text(text.into())).await?;
            }
            socket.flush().await
        };
        in_time(tell).await
    }

    /// Encodes a message for the web client.
    fn encode(&self, shown: Shown) -> Value {
        match shown {
            Shown::Text(text) => {
                let pieces = spans(&text).into_iter();
                let pieces: Vec<Value> =
                    pieces.map(|(style, text)| json!([style.name(), text])).collect();
                json!({ "text": pieces })
            }
            Shown::Prompt(prompt) => json!({ "prompt": prompt }),
            Shown::Secret(on) => json!({ "secret": on }),
            Shown::Reader(on) => json!({ "reader": on }),
            Shown::Playing(who) => json!({ "pass": self.tokens.issue(&who) }),
            Shown::Scene(scene) => json!({ "scene": scene }),
            Shown::Vitals(vitals) => json!({ "vitals": vitals }),
            Shown::End => json!({ "end": true }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_appended_by_trusted_proxies_count() {
        let trusted = ["10.0.0.1", "10.0.0.2"].map(|it| it.parse().unwrap());
        for (peer, lines, expected) in [
            ("192.0.2.9", &["192.0.2.1"][..], "192.0.2.9"),
            ("127.0.0.1", &["192.0.2.1"], "127.0.0.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.66, 192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.66", "192.0.2.1"], "192.0.2.1"),
            ("10.0.0.1", &["\u{e9}, 192.0.2.1:4711"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.66, 192.0.2.1, 10.0.0.2"], "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.66, unknown"], "10.0.0.1"),
            ("::ffff:10.0.0.1", &["2001:db8::1"], "2001:db8::1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.parse().unwrap());
            }
            let found = client_address(peer.parse().unwrap(), &headers, &trusted);
            assert_eq!(found.to_string(), expected, "{peer} {lines:?}");
        }
    }
}
