//! An endpoint's send windows, as its datagrams reveal them.

use std::collections::BTreeMap;

use lsp_core::{ConnId, Connection, Endpoint, Message, Phase, SeqNum};
use sim::replay::{Cell, View};

/// The most positions shown of one send window.
const WINDOW_SHOWN: usize = 8;

/// Each Data message that an endpoint has sent: how often, and whether it was acknowledged singly.
#[derive(Debug, Default)]
pub(crate) struct Windows(BTreeMap<(ConnId, SeqNum), (u32, bool)>);

impl Windows {
    /// Describes an outgoing message. For a retransmission, also returns a sentence's predicate.
    pub(crate) fn on_sent(&mut self, message: &Message) -> (String, Option<String>) {
        let text = match message {
            Message::Connect { .. } => "Connect".to_owned(),
            Message::Ack { seq, .. } if seq.get() == 0 => "Heartbeat".to_owned(),
            Message::Ack { seq, .. } => format!("Ack (seq {})", seq.get()),
            Message::CAck { seq, .. } => format!("CumulativeAck (seq {})", seq.get()),
            Message::Data { id, seq, .. } => {
                let ((attempts, _), seq) = (self.0.entry((*id, *seq)).or_default(), seq.get());
                *attempts += 1;
                if *attempts > 1 {
                    let note = format!("retransmits seq {seq} (attempt {attempts})");
                    return (format!("Retransmission (seq {seq})"), Some(note));
                }
                format!("Data (seq {seq})")
            }
        };
        (text, None)
    }

    pub(crate) fn on_received(&mut self, message: &Message) {
        if let Message::Ack { id, seq } = message
            && let Some((_, is_acknowledged)) = self.0.get_mut(&(*id, *seq))
        {
            *is_acknowledged = true;
        }
    }

    pub(crate) fn view(&self, endpoint: &Endpoint, is_server: bool) -> View {
        let mut view = View { role: "no connection", ..View::default() };
        for connection in endpoint.handles().filter_map(|it| endpoint.connection(it)) {
            view.role = match connection.phase() {
                _ if is_server => "serving",
                Phase::Connecting => "connecting",
                Phase::Open => "connected",
                Phase::Draining => "closing",
                Phase::Closed => "closed",
                Phase::Lost => "lost",
            };
            view.facts.push(describe(connection));
            let (id, (oldest, _)) = (connection.id(), connection.window());
            let sent = self.0.range((id, oldest)..).take_while(|((of, _), _)| *of == id);
            for ((_, seq), &(attempts, is_final)) in sent.take(WINDOW_SHOWN) {
                let text = match attempts {
                    1 => seq.get().to_string(),
                    _ => format!("{} \u{d7}{attempts}", seq.get()),
                };
                view.cells.push(Cell { index: None, shade: id.get(), text, is_final });
            }
        }
        view
    }
}

/// A connection's send window in words.
pub(crate) fn describe(connection: &Connection) -> String {
    let (id, (oldest, _)) = (connection.id().get(), connection.window());
    format!(
        "connection {id}: window from seq {}, {} unacknowledged, {} waiting, {} resent",
        oldest.get(),
        connection.unacked(),
        connection.unsent_or_unacked() - connection.unacked(),
        connection.stats().data_resent
    )
}
