//! The telnet listener, with one task per connection.

use core::time::Duration;
use std::io::{self, Write as _};
use std::sync::Arc;

use flate2::Compression;
use flate2::write::ZlibEncoder;
use listen::{Arrivals, Stream};
use mud_core::paint::{Style, spans};
use mud_core::{Scene, SessionId, Shown, Vitals};
use serde_json::json;
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::ansi::Look;
use crate::link::Arrival;
use crate::relay::{Input, RelayHandle};
use crate::server::stopped;
use crate::telnet::{self, COMPRESS, ECHO, GMCP, STATUS, Telnet, TelnetEvent};

/// The limit on concurrent connections.
const CONNECTIONS_MAX: u32 = 10_000;

/// Time to wait for option negotiation before the greeting.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_millis(400);

/// The write timeout, after which a client is disconnected.
const STUCK: Duration = Duration::from_secs(20);

/// The keepalive interval, and the time within which a client must acknowledge data.
const HEARTBEAT: Duration = Duration::from_secs(20);
const VANISHED: Duration = Duration::from_secs(30);

/// The limit on queued output batches that are combined into one write.
const TURNS_MAX: usize = 64;

/// Server details for MSSP.
#[derive(Debug)]
pub(crate) struct ServerInfo {
    pub(crate) name: String,
    pub(crate) started: u64,
    /// The port for telnet over TLS.
    pub(crate) encrypted_port: Option<u16>,
}

/// Accepts connections until the server stops.
pub(crate) async fn serve(
    mut arrivals: Arrivals,
    relay: RelayHandle,
    facts: Arc<ServerInfo>,
    mut stop: watch::Receiver<bool>,
) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX as usize));
    loop {
        let (mut stream, peer) = tokio::select! {
            arrived = arrivals.next() => arrived,
            () = stopped(&mut stop) => break,
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            tokio::spawn(async move {
                let text = b"The game is full. Try again later.\r\n";
                // A client that is gone needs no answer.
                let _gone = stream.write_all(text).await.is_err();
            });
            continue;
        };
        let (relay, facts) = (relay.clone(), Arc::clone(&facts));
        tokio::spawn(async move {
            let id = relay.next_id();
            if let Err(error) = SockRef::from(stream.socket()).set_tcp_user_timeout(Some(VANISHED))
            {
                tracing::debug!("{peer} disconnected at once: {error}");
            }
            let mut terminal = Terminal::new(stream, id, relay.clone(), facts);
            if let Err(error) = terminal.run(peer.ip().to_string()).await {
                tracing::debug!("connection {} from {peer}: {error}", id.0);
            }
            relay.send(Input::Gone(id)).await;
            drop(place);
        });
    }
    // Wait for all connections to finish. The semaphore is never closed, so this cannot fail.
    let _all = places.acquire_many(CONNECTIONS_MAX).await.is_ok();
}

/// The MCCP2 compressor, and whether it holds unflushed data.
struct Compressor {
    encoder: ZlibEncoder<Vec<u8>>,
    is_full: bool,
}

/// The output that precedes the cursor.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Cursor {
    Prompt,
    /// Output from an earlier turn.
    Before,
    /// A text of this turn.
    Text,
}

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
struct Terminal {
    stream: Stream,
    id: SessionId,
    relay: RelayHandle,
    facts: Arc<ServerInfo>,
    telnet: Telnet,
    look: Look,
    is_reader: bool,
    /// The client has enabled GMCP.
    has_data: bool,
    /// The latest state, for a client that enables GMCP later.
    scene: Option<Scene>,
    vitals: Option<Vitals>,
    /// The client has turned off its echo, as requested.
    hides: bool,
    is_playing: bool,
    prompt: String,
    cursor: Cursor,
    /// Set once compression is enabled.
    compressor: Option<Compressor>,
    out: Vec<u8>,
}

impl Terminal {
    fn new(stream: Stream, id: SessionId, relay: RelayHandle, facts: Arc<ServerInfo>) -> Self {
        Self {
            stream,
            id,
            relay,
            facts,
            telnet: Telnet::default(),
            look: Look::default(),
            is_reader: false,
            has_data: false,
            scene: None,
            vitals: None,
            hides: false,
            is_playing: false,
            prompt: String::new(),
            cursor: Cursor::Before,
            compressor: None,
            out: Vec::new(),
        }
    }

    async fn run(&mut self, source: String) -> io::Result<()> {
        self.telnet.greet();
        self.flush().await?;
        let early = self.meet().await?;
        let arrival = Arrival::New(self.is_reader);
        let mut shown = self.relay.connect(self.id, source, arrival, false).await;
        for line in early {
            self.relay.send(Input::Line(self.id, line)).await;
        }
        let (mut bytes, mut turns) = (vec![0; 4_096], Vec::new());
        loop {
            tokio::select! {
                count = self.stream.read(&mut bytes) => {
                    let count = count?;
                    if count == 0 {
                        return Ok(());
                    }
                    for line in self.hear(&bytes[..count]) {
                        self.cursor = Cursor::Before;
                        if self.hides {
                            // With echo off, the newline was not echoed either.
                            self.send(b"\r\n");
                        }
                        if self.is_playing && line.is_empty() {
                            // The game ignores empty lines, so repeat the prompt here.
                            self.write_prompt();
                        }
                        if !self.relay.send(Input::Line(self.id, line)).await {
                            return Ok(());
                        }
                    }
                }
                count = shown.recv_many(&mut turns, TURNS_MAX) => {
                    if count == 0 {
                        return Ok(());
                    }
                    for turn in turns.drain(..) {
                        if self.show_all(turn) {
                            self.flush().await?;
                            return self.stream.shutdown().await;
                        }
                    }
                    if shown.is_empty() {
                        self.write_prompt();
                    }
                }
                // Telnet NOP.
                () = tokio::time::sleep(HEARTBEAT) => self.pack(&[telnet::IAC, 241]),
            }
            self.flush().await?;
        }
    }

    /// Waits briefly for option negotiation. Returns the lines that arrived meanwhile.
    async fn meet(&mut self) -> io::Result<Vec<String>> {
        let until = Instant::now() + NEGOTIATION_TIMEOUT;
        let (mut bytes, mut lines) = (vec![0; 1_024], Vec::new());
        while let Ok(count) = timeout_at(until, self.stream.read(&mut bytes)).await {
            let count = count?;
            let mut is_known = count == 0;
            for event in self.telnet.take(&bytes[..count]) {
                is_known |= event == TelnetEvent::Known;
                lines.extend(self.mind(event));
            }
            self.flush().await?;
            if is_known || !lines.is_empty() {
                break;
            }
        }
        Ok(lines)
    }

    fn hear(&mut self, bytes: &[u8]) -> Vec<String> {
        let events = self.telnet.take(bytes);
        events.into_iter().filter_map(|event| self.mind(event)).collect()
    }

    /// Handles a client event. Returns the line for the game, if it is one.
    fn mind(&mut self, event: TelnetEvent) -> Option<String> {
        match event {
            TelnetEvent::Line(line) => return Some(line),
            TelnetEvent::Width(columns) => self.look.set_width(columns),
            TelnetEvent::Reader => self.read_aloud(true),
            TelnetEvent::Option(COMPRESS, true) if self.compressor.is_none() => {
                // Output before this marker is plain, and output after it compressed.
                self.out.append(&mut self.telnet.replies);
                self.out.extend(telnet::data(COMPRESS, b""));
                let before = core::mem::take(&mut self.out);
                self.compressor = Some(Compressor {
                    encoder: ZlibEncoder::new(before, Compression::fast()),
                    is_full: true,
                });
            }
            TelnetEvent::Option(STATUS, true) => {
                let facts = [
                    ("NAME", self.facts.name.clone()),
                    ("PLAYERS", self.relay.playing().to_string()),
                    ("UPTIME", self.facts.started.to_string()),
                    ("CODEBASE", "Kontiki".to_owned()),
                    ("CHARSET", "UTF-8".to_owned()),
                    ("GMCP", "1".to_owned()),
                    ("MCCP", "1".to_owned()),
                ];
                let port = self.facts.encrypted_port;
                let encrypted = port.map(|port| ("TLS", port.to_string()));
                let mut bytes = Vec::new();
                for (name, value) in facts.into_iter().chain(encrypted) {
                    bytes.push(1);
                    bytes.extend(name.bytes());
                    bytes.push(2);
                    bytes.extend(value.bytes());
                }
                self.send(&telnet::data(STATUS, &bytes));
            }
            TelnetEvent::Option(GMCP, on) if on != self.has_data => {
                self.has_data = on;
                self.send_scene();
                self.send_vitals();
            }
            TelnetEvent::Option(ECHO, on) => self.hides = on,
            TelnetEvent::Data(package, data) if package == "Core.Ping" => {
                self.send_data("Core.Ping", &data);
            }
            TelnetEvent::Option(..) | TelnetEvent::Data(..) | TelnetEvent::Known => {}
        }
        None
    }

    fn read_aloud(&mut self, on: bool) {
        self.is_reader = on;
        self.look.colours = !on;
    }

    /// Renders one turn's output. Returns true if it ends the connection.
    fn show_all(&mut self, turn: Vec<Shown>) -> bool {
        if self.cursor == Cursor::Text {
            self.cursor = Cursor::Before;
        }
        for shown in turn {
            if shown == Shown::End {
                return true;
            }
            self.show(shown);
        }
        false
    }

    fn show(&mut self, shown: Shown) {
        match shown {
            Shown::Text(text) => {
                let is_apart = spans(&text).first().is_some_and(|(it, _)| *it == Style::Title);
                // A blank line separates a room or a list from the preceding text.
                let has_gap = is_apart && self.cursor == Cursor::Text && !self.is_reader;
                if self.cursor == Cursor::Prompt || has_gap {
                    self.send(b"\r\n");
                }
                self.cursor = Cursor::Text;
                let text = self.look.render(&text);
                self.send(&telnet::escape(text.as_bytes()));
            }
            Shown::Prompt(prompt) => {
                if self.cursor == Cursor::Prompt && prompt != self.prompt {
                    self.cursor = Cursor::Before;
                }
                self.prompt = prompt;
            }
            Shown::Secret(on) => {
                self.telnet.offer(ECHO, on);
                self.hides &= on;
            }
            Shown::Reader(on) => self.read_aloud(on),
            Shown::Scene(scene) => {
                self.scene = Some(scene);
                self.send_scene();
            }
            Shown::Vitals(vitals) => {
                self.vitals = Some(vitals);
                self.send_vitals();
            }
            Shown::Playing(_) => self.is_playing = true,
            Shown::End => {}
        }
    }

    fn send_scene(&mut self) {
        if let Some(scene) = self.scene.as_ref().filter(|_| self.has_data) {
            let info = json!({"num": scene.id, "name": scene.name, "exits": scene.exits});
            self.send_data("Room.Info", &info.to_string());
        }
    }

    fn send_vitals(&mut self) {
        if let Some(vitals) = self.vitals.as_ref().filter(|_| self.has_data) {
            self.send_data("Char.Vitals", &json!(vitals).to_string());
        }
    }

    fn send_data(&mut self, package: &str, value: &str) {
        if self.has_data {
            self.send(&telnet::data(GMCP, format!("{package} {value}").trim_end().as_bytes()));
        }
    }

    /// Writes the prompt. Screen readers get only its end marker for the default one.
    fn write_prompt(&mut self) {
        if self.cursor == Cursor::Prompt || self.prompt.is_empty() {
            return;
        }
        self.cursor = Cursor::Prompt;
        self.send_replies();
        if !(self.is_reader && self.prompt == "> ") {
            let prompt = telnet::escape(self.prompt.as_bytes());
            self.send(&prompt);
        }
        let end = self.telnet.prompt_end();
        self.send(&end);
    }

    /// Appends bytes to the send buffer.
    fn send(&mut self, bytes: &[u8]) {
        self.send_replies();
        self.pack(bytes);
    }

    fn send_replies(&mut self) {
        let replies = core::mem::take(&mut self.telnet.replies);
        self.pack(&replies);
    }

    fn pack(&mut self, bytes: &[u8]) {
        match &mut self.compressor {
            Some(_) if bytes.is_empty() => {}
            Some(compressor) => {
                let written = compressor.encoder.write_all(bytes);
                written.expect("a vector takes everything");
                compressor.is_full = true;
            }
            None => self.out.extend(bytes),
        }
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.send_replies();
        if let Some(compressor) = &mut self.compressor
            && core::mem::take(&mut compressor.is_full)
        {
            compressor.encoder.flush()?;
            self.out.append(compressor.encoder.get_mut());
        }
        if self.out.is_empty() {
            return Ok(());
        }
        let sent = timeout(STUCK, async {
            self.stream.write_all(&self.out).await?;
            self.stream.flush().await
        });
        let sent = sent.await;
        self.out.clear();
        sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}
