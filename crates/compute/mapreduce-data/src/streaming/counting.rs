//! Counting keys on behalf of a streaming mapper. A Python dictionary takes as long for that as
//! the mapper takes to produce the keys.
//!
//! A line with an empty key is a tab-separated list of keys. Each counted key is emitted with its
//! count in decimal: when the table is full, at an empty list, and when the mapper ends.

use crate::builtin::{WordTable, Words};
use crate::error::{Stopped, TaskError, UserError};
use crate::function::{Emit, Mapper, Record};
use crate::split::Split;
use crate::streaming::Pipe;

/// A program whose lists of keys are counted.
pub(super) struct Counting {
    pipe: Pipe,
    table: WordTable,
}

impl Counting {
    pub(super) fn new(pipe: Pipe) -> Self {
        let table = WordTable::new(Words::Whitespace);
        Self { pipe, table }
    }
}

impl Mapper for Counting {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        self.pipe.map(record, &mut Lists(&mut self.table, out))
    }

    fn continue_with(&mut self, split: &Split) -> Result<bool, TaskError> {
        self.pipe.continue_with(split)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let mut lists = Lists(&mut self.table, out);
        Mapper::finish(&mut self.pipe, &mut lists)?;
        Ok(lists.flush()?)
    }
}

/// Counts lists, and passes other pairs on.
struct Lists<'a>(&'a mut WordTable, &'a mut dyn Emit);

impl Lists<'_> {
    fn flush(&mut self) -> Result<(), Stopped> {
        let Self(table, out) = self;
        table.drain(|key, count| out.emit(key, count.to_string().as_bytes()))
    }
}

impl Emit for Lists<'_> {
    fn emit(&mut self, key: &[u8], value: &[u8]) -> Result<(), Stopped> {
        if !key.is_empty() {
            return self.1.emit(key, value);
        }
        self.0.count_fields(value);
        if value.is_empty() || self.0.is_full() {
            self.flush()?;
        }
        Ok(())
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.1.count(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.1.status(text);
    }
}
