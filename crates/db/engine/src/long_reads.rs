//! Collection commands that read for too long to hold a view, for which writes wait.
//!
//! The work of `SUNION` or `SORT_RO` is not known beforehand. So a command begins under the view,
//! and is abandoned if it is still reading pages after [`TIME_MAX`]. It then runs again on a
//! [pin](crate::pin) of its keys. One that does not name its keys is left to its frontend.

use core::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_core::limits::BATCH_REPLY_BYTES_MAX;
use kv_core::opcode::{Found, Records};
use kv_core::{Batch, ClusterTime, Command, Reply, ReplyError, View};

use crate::deferred::{DeferredReplies, UnfinishedReads};
use crate::engine::Engine;
use crate::error::EngineError;
use crate::pin::PinError;
use crate::pinned_view::PinnedView;
use crate::view::{ReadView, Source};

/// How long commands may read pages under one view.
const TIME_MAX: Duration = Duration::from_millis(20);

/// The clock is read once for this many pages, so a short command never reads it.
const PAGES_PER_CHECK: usize = 128;

/// Stands for the reply of an abandoned command. No read has this reply.
const PLACEHOLDER: Reply = Reply::Error(ReplyError::Undecided);

/// Tells when the reads under a view have taken too long.
#[derive(Debug, Default)]
pub struct ViewTimer {
    pages: usize,
    began: Option<Instant>,
    is_over: bool,
}

impl ViewTimer {
    /// Counts a page or a key that is about to be read. Returns false if the time is over.
    #[inline]
    pub fn admit_page(&mut self) -> bool {
        self.pages += 1;
        if self.pages.is_multiple_of(PAGES_PER_CHECK) {
            self.is_over = self.began.get_or_insert_with(Instant::now).elapsed() >= TIME_MAX;
        }
        !self.is_over
    }
}

impl ReadView<'_> {
    /// As [`Self::answer_batch`] for a view of `engine`. Collection commands that take long are
    /// completed later too.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn answer_batch_briefly(
        &self,
        engine: &Arc<dyn Engine>,
        batch: &Batch,
    ) -> Result<DeferredReplies, EngineError> {
        // The reference model has no pins.
        if let Source::Memory(_) = self.0 {
            return self.answer_batch(batch);
        }
        let long_reads = RefCell::new(LongReads::default());
        let mut replies =
            self.answer_batch_with(batch, &|it| long_reads.borrow_mut().run(self, it))?;
        replies.long_reads = long_reads.into_inner().pin(engine, self)?;
        Ok(replies)
    }
}

/// The abandoned commands of one batch.
#[derive(Debug, Default)]
struct LongReads {
    timer: ViewTimer,
    commands: Batch,
}

impl LongReads {
    /// Runs a collection command, or keeps it for later and returns a placeholder.
    fn run(&mut self, view: &ReadView<'_>, command: &Command<'_>) -> Result<Reply, EngineError> {
        // A pin has only the keys that its commands name. The frontend runs any other command
        // again in its executor.
        let can_be_pinned = !command.reads_unnamed_keys();
        let mut records = TimedRecords { view, timer: &mut self.timer };
        match command.read(&mut records).unwrap_or(Ok(Reply::Ok)) {
            Ok(reply) => Ok(reply),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::TimeIsOver) if !can_be_pinned => Ok(Reply::Error(ReplyError::AnswerTooLarge)),
            Err(Stop::TimeIsOver) => {
                self.commands.push(command);
                Ok(PLACEHOLDER)
            }
        }
    }

    /// Pins the keys of the abandoned commands, if there are any, in the view that they ran on.
    fn pin(
        self,
        engine: &Arc<dyn Engine>,
        view: &ReadView<'_>,
    ) -> Result<Option<Box<dyn UnfinishedReads>>, EngineError> {
        if self.commands.is_empty() {
            return Ok(None);
        }
        let mut keys = Vec::new();
        self.commands.each().for_each(|(it, _)| it.for_each_key(&mut |key| keys.push(key)));
        let pin = unless_lost(PinnedView::new(Arc::clone(engine), view, &keys))?;
        Ok(Some(Box::new(PinnedReads { commands: self.commands, pin })))
    }
}

/// Abandoned commands, and the state that they read.
#[derive(Debug)]
struct PinnedReads {
    commands: Batch,
    pin: Option<PinnedView>,
}

impl UnfinishedReads for PinnedReads {
    /// Runs the commands, and replaces their placeholders. A command whose pin is lost gets
    /// [`ReplyError::AnswerTooLarge`], which makes its frontend run it again.
    fn finish(&mut self, replies: &mut [Reply]) -> Result<(), EngineError> {
        let mut bytes: usize = replies.iter().map(Reply::payload_bytes).sum();
        let placeholders = placeholders(replies);
        assert_eq!(placeholders.len(), self.commands.len());
        for (placeholder, (command, _)) in placeholders.into_iter().zip(self.commands.each()) {
            let pin = self.pin.as_mut().filter(|_| bytes <= BATCH_REPLY_BYTES_MAX);
            let outcome = pin.and_then(|pin| command.read(pin)).unwrap_or(Err(PinError::Lost));
            *placeholder =
                unless_lost(outcome)?.unwrap_or(Reply::Error(ReplyError::AnswerTooLarge));
            bytes += placeholder.payload_bytes();
        }
        Ok(())
    }
}

/// The placeholders among some replies and within their transactions, in order.
fn placeholders(replies: &mut [Reply]) -> Vec<&mut Reply> {
    let mut found = Vec::new();
    for reply in replies {
        match reply {
            Reply::Transaction(done) => found.extend(placeholders(&mut done.replies)),
            reply if *reply == PLACEHOLDER => found.push(reply),
            _ => {}
        }
    }
    found
}

fn unless_lost<T>(outcome: Result<T, PinError>) -> Result<Option<T>, EngineError> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(PinError::Lost) => Ok(None),
        Err(PinError::Storage(error)) => Err(error),
    }
}

struct TimedRecords<'a, 'v> {
    view: &'a ReadView<'v>,
    timer: &'a mut ViewTimer,
}

enum Stop {
    TimeIsOver,
    Failed(EngineError),
}

impl Records for TimedRecords<'_, '_> {
    type Error = Stop;

    fn time(&self) -> ClusterTime {
        self.view.time()
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        if !self.timer.admit_page() {
            return Err(Stop::TimeIsOver);
        }
        View::borrow(self.view, key).map_err(Stop::Failed)
    }

    fn page(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        if !self.timer.admit_page() {
            return Err(Stop::TimeIsOver);
        }
        self.view.borrow_page(key).map_err(Stop::Failed)
    }
}
