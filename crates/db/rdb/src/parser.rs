//! The state that the parsers of all value types share, and the skipping of module data.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::codes::Dialect;
use crate::error::{Error, Result};
use crate::event::{Element, Event, Unsupported, Visit};
use crate::input::Input;

/// The characters of a module type's name, each of which takes six bits of its id.
const NAME_CHARACTERS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

pub(crate) struct Parser<'a> {
    pub(crate) input: Input<'a>,
    pub(crate) dialect: Dialect,
    visit: Visit<'a>,
    /// The reason why the current value is incomplete. Its remaining elements are only skipped.
    pub(crate) lost: Option<Unsupported>,
    /// The field names that hashes share, by the id of their template.
    pub(crate) templates: BTreeMap<u64, Rc<Vec<Vec<u8>>>>,
    pub(crate) template_bytes: usize,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(input: Input<'a>, dialect: Dialect, visit: Visit<'a>) -> Self {
        Self { input, dialect, visit, lost: None, templates: BTreeMap::new(), template_bytes: 0 }
    }

    pub(crate) fn emit(&mut self, event: Event<'_>) -> Result {
        (self.visit)(event).then_some(()).ok_or(Error::Stopped)
    }

    pub(crate) fn element(&mut self, element: Element<'_>) -> Result {
        match self.lost {
            None => self.emit(Event::Element(element)),
            Some(_) => Ok(()),
        }
    }

    /// A string of the current value. One above the limit is empty, and the value is lost.
    pub(crate) fn string(&mut self) -> Result<Vec<u8>> {
        Ok(self.input.string()?.unwrap_or_else(|reason| {
            self.lost.get_or_insert(reason);
            Vec::new()
        }))
    }

    /// Reads a count, and then that many items.
    pub(crate) fn repeat(&mut self, mut item: impl FnMut(&mut Self) -> Result) -> Result {
        (0..self.input.number()?).try_for_each(|_| item(self))
    }

    /// Skips a module type's id and data.
    pub(crate) fn skip_module(&mut self) -> Result<Unsupported> {
        let id = self.input.number()?;
        self.skip_module_data()?;
        let character =
            |at: u32| NAME_CHARACTERS[usize::from((id >> (58 - 6 * at)).to_le_bytes()[0] & 63)];
        let name = (0..9).map(character).map(char::from).collect();
        Ok(Unsupported::Module(name))
    }

    /// Skips the metadata that modules have attached to a key.
    pub(crate) fn skip_key_metadata(&mut self) -> Result<Unsupported> {
        self.repeat(|it| it.input.skip(4).and_then(|()| it.skip_module_data()))?;
        Ok(Unsupported::Feature("key metadata of a module"))
    }

    /// Module data is a sequence of tagged numbers and strings.
    fn skip_module_data(&mut self) -> Result {
        loop {
            match self.input.number()? {
                0 => return Ok(()),
                1 | 2 => self.input.skip_numbers(1)?,
                3 => self.input.skip(4)?,
                4 => self.input.skip(8)?,
                5 => drop(self.input.string()?),
                _ => return Err(Error::Corrupt("module data")),
            }
        }
    }
}
