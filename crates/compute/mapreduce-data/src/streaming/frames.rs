//! The pipes of a batch job or a resident program. A *frame* is a number and a length, each in 8
//! little-endian bytes, and that many bytes, which the engine does not interpret.

use crate::error::{Stopped, UserError};
use crate::function::{Emit, Output};
use crate::limits;
use crate::streaming::program::{Program, Sink};

const HEADER_BYTES: usize = 16;
/// The number of the frames that delimit the tasks of a [resident](super::resident) program.
pub(super) const TASK_BOUNDARY: u64 = u64::MAX;

/// A running program that reads and writes frames.
pub(super) struct Framed {
    program: Program,
    /// The start of a frame that it has not written completely.
    partial: Vec<u8>,
}

/// Where a program's frames go.
pub(super) enum Target<'a> {
    /// Each is a value, and its number the key.
    Shuffle(&'a mut dyn Emit),
    /// Each is a part of the output file, and its number counts rows.
    File(&'a mut dyn Output),
    /// Together they are lines. The buffer holds an incomplete one.
    Lines(&'a mut dyn Sink, &'a mut Vec<u8>),
}

impl Framed {
    pub(super) const fn new(program: Program) -> Self {
        Self { program, partial: Vec::new() }
    }

    /// Adds a frame to those that [`Self::send`] writes.
    pub(super) fn push(&mut self, number: u64, bytes: &[u8]) {
        let input = &mut self.program.input;
        input.extend([number, bytes.len() as u64].into_iter().flat_map(u64::to_le_bytes));
        input.extend_from_slice(bytes);
    }

    pub(super) fn send(&mut self, target: Target<'_>) -> Result<(), UserError> {
        self.program.pump(&mut Frames::new(&mut self.partial, target))
    }

    /// Ends the task of a resident program, and returns the program for the next one.
    pub(super) fn finish_task(mut self, target: Target<'_>) -> Result<Program, UserError> {
        self.push(TASK_BOUNDARY, &[]);
        let mut frames = Frames::new(&mut self.partial, target);
        self.program.pump(&mut frames)?;
        self.program.finish_task(&mut frames)
    }

    pub(super) fn finish(mut self, target: Target<'_>) -> Result<(), UserError> {
        let mut frames = Frames::new(&mut self.partial, target);
        self.program.pump(&mut frames)?;
        self.program.finish(&mut frames)?;
        match self.partial.is_empty() {
            true => Ok(()),
            false => Err(UserError::new("the program's output ends within a frame")),
        }
    }
}

/// Passes on the frames that a chunk of output completes, each with its header.
pub(crate) fn cut(
    partial: &mut Vec<u8>,
    bytes: &[u8],
    sink: &mut dyn Sink,
) -> Result<(), UserError> {
    partial.extend_from_slice(bytes);
    let mut start = 0;
    while let [_, len, ..] = partial[start..].as_chunks::<8>().0 {
        let len = usize::try_from(u64::from_le_bytes(*len)).unwrap_or(usize::MAX);
        if len > limits::RECORD_BYTES_MAX {
            return Err(UserError::Failed(format!(
                "the program wrote a frame of more than {} bytes, or text instead of frames",
                limits::RECORD_BYTES_MAX
            )));
        }
        let Some(frame) = partial[start..].get(..HEADER_BYTES + len) else { break };
        sink.line(frame)?;
        start += frame.len();
    }
    partial.drain(..start);
    Ok(())
}

struct Frames<'a, 'b> {
    partial: &'a mut Vec<u8>,
    target: Target<'b>,
    is_complete: bool,
    /// Why the lines were stopped.
    failure: Option<UserError>,
}

impl<'a, 'b> Frames<'a, 'b> {
    const fn new(partial: &'a mut Vec<u8>, target: Target<'b>) -> Self {
        Self { partial, target, is_complete: false, failure: None }
    }
}

impl Sink for Frames<'_, '_> {
    fn output(&mut self, _: &mut Vec<u8>, bytes: &[u8]) -> Result<(), UserError> {
        let mut partial = core::mem::take(self.partial);
        cut(&mut partial, bytes, self).map_err(|error| self.failure.take().unwrap_or(error))?;
        *self.partial = partial;
        Ok(())
    }

    fn line(&mut self, frame: &[u8]) -> Result<(), Stopped> {
        let number = u64::from_le_bytes(*frame.first_chunk().expect("a frame has a header"));
        let bytes = &frame[HEADER_BYTES..];
        if number == TASK_BOUNDARY && bytes.is_empty() {
            self.is_complete = true;
            return Ok(());
        }
        match &mut self.target {
            Target::Shuffle(out) => out.emit(&number.to_be_bytes(), bytes),
            Target::File(out) => out.write_binary(bytes, number),
            Target::Lines(sink, partial) => sink.output(partial, bytes).map_err(|error| {
                self.failure = Some(error);
                Stopped
            }),
        }
    }

    fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        match &mut self.target {
            Target::Shuffle(out) => out.count(group, name, amount),
            Target::File(out) => out.count(group, name, amount),
            Target::Lines(sink, _) => sink.count(group, name, amount),
        }
    }

    fn status(&mut self, text: &str) {
        match &mut self.target {
            Target::Shuffle(out) => out.status(text),
            Target::File(out) => out.status(text),
            Target::Lines(sink, _) => sink.status(text),
        }
    }
}
