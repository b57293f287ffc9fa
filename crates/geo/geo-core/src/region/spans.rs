//! A bounded summary of the times at which writes were stamped.
//!
//! An overwritten write leaves the table, but a lagging actor may still hold it, and a session may
//! have seen it. A correction of timestamps must not move later writes behind it.

use std::collections::VecDeque;

use crate::shift::Shift;
use crate::stamp::Time;

/// Times this close to the latest span extend it.
const JOIN_MS: u64 = 1_000;

const SPANS_MAX: usize = 1_024;

/// The first and the last time of a period.
pub(super) type Span = (Time, Time);

/// The most recently recorded spans.
#[derive(Debug, Default)]
pub(super) struct Spans(VecDeque<Span>);

impl Spans {
    pub(super) fn add(&mut self, time: Time) {
        if let Some((first, last)) = self.0.back_mut()
            && (first.millis().saturating_sub(JOIN_MS)..=last.millis() + JOIN_MS)
                .contains(&time.millis())
        {
            (*first, *last) = (time.min(*first), time.max(*last));
            return;
        }
        if self.0.len() == SPANS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((time, time));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Span> {
        self.0.iter().copied()
    }

    pub(super) fn shift(&mut self, shift: &Shift) {
        for span in &mut self.0 {
            let (first, last) = (shift.time(span.0), shift.time(span.1));
            *span = (first.min(last), first.max(last));
        }
    }
}
