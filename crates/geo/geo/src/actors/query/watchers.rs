//! An actor's subscribers, and the events that they get.

use std::collections::BTreeSet;

use bytes::Bytes;
use geo_core::{Key, Space, split_name, text_of};
use geo_redis::View;
use tokio::sync::mpsc;

use crate::actors::Event;

type Subscribers = Vec<(Bytes, mpsc::Sender<Event>)>;

/// The subscribers, each with its prefix. One that is too slow is dropped, which ends its watch.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    /// These get the changes of stored values.
    of_values: Subscribers,
    /// These also get increments, and no event without news.
    of_strings: Subscribers,
    /// The changes for `of_strings`. A counter's value can be read only after a merge step.
    pending: Vec<(Bytes, Pending)>,
}

#[derive(Debug)]
enum Pending {
    Stored(Option<Bytes>),
    Incremented,
    /// A part of the counter has been freed.
    Reclaimed,
}

impl Watchers {
    pub(super) const fn is_empty(&self) -> bool {
        self.of_values.is_empty() && self.of_strings.is_empty()
    }

    pub(super) fn add_of_values(&mut self, prefix: Bytes, to: mpsc::Sender<Event>) {
        self.of_values.retain(|(_, to)| !to.is_closed());
        self.of_values.push((prefix, to));
    }

    pub(super) fn add_of_strings(&mut self, prefix: Bytes, to: mpsc::Sender<Event>) {
        self.of_strings.retain(|(_, to)| !to.is_closed());
        self.of_strings.push((prefix, to));
    }

    /// Reports a register's current value. Call [`Self::flush`] afterwards.
    pub(super) fn notify(
        &mut self,
        key: &Key,
        value: Option<&Bytes>,
        (is_own, is_news): (bool, bool),
    ) {
        let text = || value.cloned().map(text_of);
        let (name, change) = match (key.space, split_name(&key.name)) {
            (Space::Value, _) => {
                let event = || Event { key: key.name.clone(), value: text(), is_own, is_news };
                send(&mut self.of_values, &key.name, event);
                (key.name.clone(), Pending::Stored(text()))
            }
            (Space::Count, Some((name, _))) => {
                let change = value.map_or(Pending::Reclaimed, |_| Pending::Incremented);
                (key.name.slice_ref(name), change)
            }
            _ => return,
        };
        if is_news && self.of_strings.iter().any(|(prefix, _)| name.starts_with(prefix)) {
            self.pending.push((name, change));
        }
    }

    /// Sends the events that need the state after their changes. A counter gets one for them all.
    pub(super) fn flush(&mut self, view: View<'_>) {
        let mut counters = BTreeSet::new();
        for (key, change) in self.pending.drain(..) {
            let value = match change {
                Pending::Stored(text) if !view.has_counter_records(&key) => text,
                Pending::Reclaimed if view.shown(&key).is_some() => continue,
                _ if counters.insert(key.clone()) => view.shown(&key),
                _ => continue,
            };
            let event =
                || Event { key: key.clone(), value: value.clone(), is_own: false, is_news: true };
            send(&mut self.of_strings, &key, event);
        }
    }
}

fn send(subscribers: &mut Subscribers, key: &[u8], event: impl Fn() -> Event) {
    subscribers.retain(|(prefix, to)| !key.starts_with(prefix) || to.try_send(event()).is_ok());
}
