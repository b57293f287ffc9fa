//! Delayed messages.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::Instant;

use crate::actor_ref::{ActorRef, TellError};

/// The limit on one actor's delayed messages.
const TIMERS_MAX: usize = 1 << 16;

/// The retry interval of a due message whose mailbox is full.
const RETRY: Duration = Duration::from_millis(5);

/// Tries to deliver; false when the mailbox was full.
type Deliver = Box<dyn FnMut() -> bool + Send>;

/// One actor's delayed messages, ordered by time and then by creation.
#[derive(Default)]
pub(crate) struct Timers {
    waiting: BTreeMap<(Instant, u64), Deliver>,
    made: u64,
}

impl Timers {
    pub(crate) fn add<M: Send + 'static>(
        &mut self,
        at: Instant,
        to: ActorRef<M>,
        message: M,
    ) -> Result<(), TellError<M>> {
        if self.waiting.len() >= TIMERS_MAX {
            return Err(TellError::Full(message));
        }
        let mut message = Some(message);
        let deliver = move || match message.take().map(|message| to.tell(message)) {
            Some(Err(TellError::Full(back))) => {
                message = Some(back);
                false
            }
            // A message for an actor that has ended is dropped.
            Some(Ok(()) | Err(TellError::Ended(_))) | None => true,
        };
        self.made += 1;
        self.waiting.insert((at, self.made), Box::new(deliver));
        Ok(())
    }

    /// When the next one is due.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|(&(at, _), _)| at)
    }

    /// Delivers the messages that are due.
    pub(crate) fn fire(&mut self, now: Instant) {
        while let Some(first) = self.waiting.first_entry()
            && first.key().0 <= now
        {
            let ((_, number), mut deliver) = first.remove_entry();
            if !deliver() {
                self.waiting.insert((now.after(RETRY), number), deliver);
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
    }
}
