//! The process's latest warnings and errors, for its console.

use std::collections::VecDeque;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde_json::{Value, json};

const EVENTS_MAX: usize = 50;
const MESSAGE_BYTES_MAX: usize = 1_000;

/// The latest first.
static EVENTS: Mutex<VecDeque<Value>> = Mutex::new(VecDeque::new());

/// Records a log event, and evicts the oldest one beyond the limit.
pub fn record(level: &str, message: &str) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
    let event = json!({"at": now.unwrap_or_default().as_secs(), "level": level, "text": message});
    let mut events = EVENTS.lock();
    events.push_front(event);
    events.truncate(EVENTS_MAX);
}

/// The recorded events, newest first.
#[must_use]
pub fn recent() -> Value {
    EVENTS.lock().iter().cloned().collect()
}
