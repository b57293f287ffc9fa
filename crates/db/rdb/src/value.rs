//! Every encoding of strings, lists, sets, sorted sets and hashes.

use std::rc::Rc;

use crate::codes::{self, Dialect};
use crate::error::{Error, Result, check};
use crate::event::{Element, Event, Unsupported};
use crate::packed::Format::{Intset, Listpack, Ziplist};
use crate::packed::{Format, Packed};
use crate::parser::Parser;

/// The memory of all hash templates of a dump.
const TEMPLATE_BYTES_MAX: usize = 256 << 20;

/// Reads one element from a packed sequence.
type Unpack = fn(&mut Parser<'_>, &mut Packed<'_>) -> Result;

impl Parser<'_> {
    /// Reads a value of this type, and ends it.
    pub(crate) fn value(&mut self, code: u8) -> Result {
        match (code, self.dialect) {
            (..=codes::STREAM_3, _) => self.common_value(code),
            (codes::VALKEY_HASH_EXPIRING, Dialect::Valkey) => self.repeat(|it| {
                let (name, value, expires_ms) = (it.string()?, it.string()?, it.input.date()?);
                it.element(Element::Field(&name, &value, expires_ms))
            }),
            (_, Dialect::Valkey) => Err(Error::UnknownType(code)),
            (_, Dialect::Redis) => self.redis_value(code),
        }?;
        let outcome = self.lost.take().map_or(Ok(()), Err);
        self.emit(Event::End(outcome))
    }

    /// Reads the definition of a hash template.
    pub(crate) fn template(&mut self) -> Result {
        let id = self.input.number()?;
        let names = self.plain_names()?;
        check(self.lost.is_none(), "hash template")?;
        self.templates.insert(id, Rc::new(names));
        Ok(())
    }

    fn common_value(&mut self, code: u8) -> Result {
        match code {
            codes::STRING => self.single(|it| Element::String(it)),
            codes::LIST => self.repeat(|it| it.single(|it| Element::Item(it))),
            codes::LIST_ZIPLIST => self.packed(Ziplist, item),
            codes::LIST_QUICKLIST => self.repeat(|it| it.packed(Ziplist, item)),
            codes::LIST_QUICKLIST_2 => self.repeat(|it| match it.input.number()? {
                1 => it.single(|it| Element::Item(it)),
                2 => it.packed(Listpack, item),
                _ => Err(Error::Corrupt("quicklist node")),
            }),
            codes::SET => self.repeat(|it| it.single(|it| Element::Member(it))),
            codes::SET_INTSET => self.packed(Intset, member),
            codes::SET_LISTPACK => self.packed(Listpack, member),
            codes::SORTED_SET => self.repeat(|it| {
                let (member, score) = (it.string()?, f64::from_le_bytes(it.input.array()?));
                it.scored(&member, score)
            }),
            codes::SORTED_SET_TEXT => self.repeat(|it| {
                let member = it.string()?;
                let score = match it.input.byte()? {
                    253 => f64::NAN,
                    254 => f64::INFINITY,
                    255 => f64::NEG_INFINITY,
                    length => parse_score(&it.input.bytes(length.into())?),
                };
                it.scored(&member, score)
            }),
            codes::SORTED_SET_ZIPLIST => self.packed(Ziplist, scored),
            codes::SORTED_SET_LISTPACK => self.packed(Listpack, scored),
            codes::HASH => self.repeat(|it| it.field(None)),
            codes::HASH_ZIPLIST => self.packed(Ziplist, field),
            codes::HASH_LISTPACK => self.packed(Listpack, field),
            codes::HASH_ZIPMAP => {
                self.lost = Some(Unsupported::Feature("a hash in the encoding of Redis 2.4"));
                self.string().map(drop)
            }
            codes::STREAM | codes::STREAM_2 | codes::STREAM_3 => self.stream(code),
            codes::MODULE => self.skip_module().map(|reason| self.lost = Some(reason)),
            _ => Err(Error::UnknownType(code)),
        }
    }

    fn redis_value(&mut self, code: u8) -> Result {
        match code {
            codes::HASH_EXPIRING_PRERELEASE => self.expiring_fields(1),
            codes::HASH_EXPIRING => {
                let earliest_ms = self.input.date()?.ok_or(Error::Corrupt("field expiry"))?;
                self.expiring_fields(earliest_ms)
            }
            codes::HASH_LISTPACK_EXPIRING_PRERELEASE => self.packed(Listpack, expiring_field),
            codes::HASH_LISTPACK_EXPIRING => {
                // The earliest deadline.
                self.input.skip(8)?;
                self.packed(Listpack, expiring_field)
            }
            codes::STREAM_4 | codes::STREAM_5 => self.stream(code),
            codes::ARRAY => self.skip_array(),
            codes::HASH_TEMPLATE => {
                let names = self.inline_names()?;
                self.plain_values(&names)
            }
            codes::HASH_TEMPLATE_REFERENCE => {
                let id = self.input.number()?;
                let names = self.names_of(id)?;
                self.plain_values(&names)
            }
            codes::HASH_TEMPLATE_LISTPACK => {
                let names = self.inline_names()?;
                self.packed_values(Some(Rc::new(names)))
            }
            codes::HASH_TEMPLATE_LISTPACK_REFERENCE => self.packed_values(None),
            _ => Err(Error::UnknownType(code)),
        }
    }

    /// Reads an element that is one string.
    fn single(&mut self, element: fn(&[u8]) -> Element<'_>) -> Result {
        let bytes = self.string()?;
        self.element(element(&bytes))
    }

    fn packed(&mut self, format: Format, unpack: Unpack) -> Result {
        let bytes = self.string()?;
        if self.lost.is_none() {
            let mut packed = Packed::new(format, &bytes)?;
            while packed.has_more()? {
                unpack(self, &mut packed)?;
            }
        }
        Ok(())
    }

    fn scored(&mut self, member: &[u8], score: f64) -> Result {
        check(!score.is_nan(), "score")?;
        self.element(Element::Scored(member, score))
    }

    fn field(&mut self, expires_ms: Option<u64>) -> Result {
        let (name, value) = (self.string()?, self.string()?);
        self.element(Element::Field(&name, &value, expires_ms))
    }

    /// Each field follows its deadline, which counts from 1 at `earliest_ms`; 0 means none.
    fn expiring_fields(&mut self, earliest_ms: u64) -> Result {
        self.repeat(|it| {
            let later_ms = it.input.number()?.checked_sub(1);
            let expires_ms = later_ms.map(|later_ms| earliest_ms.saturating_add(later_ms));
            check(i64::try_from(expires_ms.unwrap_or(0)).is_ok(), "field expiry")?;
            it.field(expires_ms)
        })
    }

    fn skip_array(&mut self) -> Result {
        self.lost = Some(Unsupported::Feature("a value of the type array"));
        let count = self.input.number()?;
        let has_cursor = self.input.number()? == 1;
        self.input.skip_numbers(has_cursor.into())?;
        (0..count).try_for_each(|_| {
            // The index, and the kind of item: a string, an integer, a float or a short string.
            self.input.skip_numbers(1)?;
            match self.input.number()? {
                0 | 3 => self.string().map(drop),
                1 | 2 => self.input.skip(8),
                _ => Err(Error::Corrupt("array")),
            }
        })
    }
}

/// Hashes whose field names are in a template.
impl Parser<'_> {
    fn names_of(&self, id: u64) -> Result<Rc<Vec<Vec<u8>>>> {
        let names = self.templates.get(&id).cloned();
        names.ok_or(Error::Corrupt("hash template"))
    }

    fn inline_names(&mut self) -> Result<Vec<Vec<u8>>> {
        match self.input.number()? {
            0 => {
                let (bytes, mut names) = (self.string()?, Vec::new());
                let mut packed = Packed::new(Listpack, &bytes)?;
                while packed.has_more()? {
                    self.keep_name(packed.text()?.into_owned(), &mut names)?;
                }
                Ok(names)
            }
            1 => self.plain_names(),
            _ => Err(Error::Corrupt("hash template")),
        }
    }

    fn plain_names(&mut self) -> Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        self.repeat(|it| it.string().and_then(|name| it.keep_name(name, &mut names)))?;
        Ok(names)
    }

    fn keep_name(&mut self, name: Vec<u8>, names: &mut Vec<Vec<u8>>) -> Result {
        self.template_bytes += size_of_val(&name) + name.len();
        names.push(name);
        let fits = self.template_bytes <= TEMPLATE_BYTES_MAX;
        check(fits, "hash templates of more than 256 MiB")
    }

    fn plain_values(&mut self, names: &[Vec<u8>]) -> Result {
        names.iter().try_for_each(|name| {
            let value = self.string()?;
            self.element(Element::Field(name, &value, None))
        })
    }

    /// The values follow the id of the template, which is used if there are no `names`.
    fn packed_values(&mut self, names: Option<Rc<Vec<Vec<u8>>>>) -> Result {
        let bytes = self.string()?;
        if self.lost.is_some() {
            return Ok(());
        }
        let mut packed = Packed::new(Listpack, &bytes)?;
        let id = packed.unsigned()?;
        for name in names.map_or_else(|| self.names_of(id), Ok)?.iter() {
            self.element(Element::Field(name, &packed.text()?, None))?;
        }
        check(!packed.has_more()?, "hash template")
    }
}

fn item(parser: &mut Parser<'_>, packed: &mut Packed<'_>) -> Result {
    parser.element(Element::Item(&packed.text()?))
}

fn member(parser: &mut Parser<'_>, packed: &mut Packed<'_>) -> Result {
    parser.element(Element::Member(&packed.text()?))
}

fn scored(parser: &mut Parser<'_>, packed: &mut Packed<'_>) -> Result {
    parser.scored(&packed.text()?, parse_score(&packed.text()?))
}

fn field(parser: &mut Parser<'_>, packed: &mut Packed<'_>) -> Result {
    parser.element(Element::Field(&packed.text()?, &packed.text()?, None))
}

fn expiring_field(parser: &mut Parser<'_>, packed: &mut Packed<'_>) -> Result {
    let (name, value, date_ms) = (packed.text()?, packed.text()?, packed.unsigned()?);
    let expires_ms = (date_ms != 0).then_some(date_ms);
    parser.element(Element::Field(&name, &value, expires_ms))
}

/// NaN if the text is not a number.
fn parse_score(text: &[u8]) -> f64 {
    let score = str::from_utf8(text).ok().and_then(|it| it.parse().ok());
    score.unwrap_or(f64::NAN)
}
