//! The partial result of one aggregate in one group, and its encoding in the shuffle.

use crate::builtin::groupby::{Aggregate, Function};
use crate::builtin::tables;
use crate::error::UserError;
use crate::table::number::{Number, Sum, write_fixed};
use crate::table::{Cell, Column, Dialect, Kind, Value, has_bare_numbers};

/// The kinds of values, by their code in the shuffle.
const KINDS: [Kind; 4] = [Kind::Boolean, Kind::Number, Kind::Text, Kind::Nested];

/// The continuation bits of eight bytes of LEB128.
const CONTINUED: u64 = u64::from_le_bytes([0x80; 8]);

/// A value in multiples of 10^-18, or one of two markers that no value reaches.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Term(i128);

impl Term {
    pub(super) const NULL: Self = Self(i128::MIN);
    /// A value without a fixed-point form.
    const OTHER: Self = Self(i128::MIN + 1);

    /// So many times a unit, which is in multiples of 10^-18. It cannot overflow.
    #[inline(always)]
    pub(super) fn product(count: i64, unit: i64) -> Self {
        Self(i128::from(count).wrapping_mul(i128::from(unit)))
    }

    /// The term of a number or, with `IS_MOMENT`, that by which the dates or times of one unit are
    /// ordered.
    #[inline(always)]
    pub(super) fn of<const IS_MOMENT: bool>(value: Value<'_>) -> Self {
        match if IS_MOMENT { value.moment() } else { value.fixed() } {
            Some(fixed) => Self(fixed),
            None if value.is_null() => Self::NULL,
            None => Self::OTHER,
        }
    }
}

/// Counts and sums of ordinary numbers need no allocation.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The values that are not null.
    pub(super) count: u64,
    /// In multiples of 10^-18: a part of the sum, or the extreme value, for a quick comparison.
    fixed: i128,
    rest: Option<Box<Rest>>,
}

#[derive(Debug, Default)]
struct Rest {
    /// The terms that do not fit in `fixed`.
    sum: Sum,
    /// The sort key, text and type of the smallest or largest value. The key is never empty.
    key: Vec<u8>,
    text: Vec<u8>,
    kind: Kind,
}

impl State {
    /// Adds each term to the state at `stride` times its group, up to the first that needs
    /// [`Self::add`]. Returns how many were added.
    pub(super) fn add_terms(
        function: Function,
        states: &mut [Self],
        stride: usize,
        groups: &[u32],
        terms: &[Term],
    ) -> usize {
        match function {
            Function::Count => add_while(states, stride, groups, terms, |_, _| true),
            Function::Sum | Function::Mean => {
                add_while(states, stride, groups, terms, |state, term| {
                    let sum = state.fixed.checked_add(term);
                    state.fixed = sum.unwrap_or(state.fixed);
                    sum.is_some()
                })
            }
            Function::Min => add_while(states, stride, groups, terms, |state, term| {
                state.rest.is_some() && term > state.fixed
            }),
            Function::Max => add_while(states, stride, groups, terms, |state, term| {
                state.rest.is_some() && term < state.fixed
            }),
        }
    }

    /// Adds a value that is not null. Returns the bytes that the state allocated for it.
    #[inline]
    pub(super) fn add(
        &mut self,
        aggregate: &Aggregate,
        column: &Column,
        value: Value<'_>,
    ) -> Result<usize, UserError> {
        self.count += 1;
        match aggregate.function {
            Function::Count => Ok(0),
            Function::Sum | Function::Mean => {
                match value.fixed().and_then(|term| term.checked_add(self.fixed)) {
                    Some(sum) => self.fixed = sum,
                    None => return self.add_term(aggregate, &value.cell(column.kind)),
                }
                Ok(0)
            }
            Function::Min | Function::Max => {
                let fixed = value
                    .fixed()
                    .filter(|_| column.kind == Kind::Number)
                    .or_else(|| value.moment());
                self.add_extreme(aggregate.function, column, &value.cell(column.kind), fixed)
            }
        }
    }

    fn add_term(&mut self, aggregate: &Aggregate, cell: &Cell<'_>) -> Result<usize, UserError> {
        let number = Number::parse(cell.text());
        let number = number.ok_or_else(|| tables::not_a_number(&aggregate.label, cell))?;
        let before = self.heap_bytes();
        self.rest.get_or_insert_default().sum.add(number);
        Ok(self.heap_bytes() - before)
    }

    fn add_extreme(
        &mut self,
        function: Function,
        column: &Column,
        cell: &Cell<'_>,
        fixed: Option<i128>,
    ) -> Result<usize, UserError> {
        let is_text = column.kind == Kind::Text && cell.kind() == Kind::Text;
        let is_no_better = |rest: &Rest| {
            let order = cell.text().cmp(&rest.text[..]);
            let is_worse = is_text && order.is_gt() == (function == Function::Min);
            rest.kind == cell.kind() && (order.is_eq() || is_worse)
        };
        if self.rest.as_deref().is_some_and(is_no_better) {
            return Ok(0);
        }
        tables::check_order(column, cell)?;
        let (before, mut key) = (self.heap_bytes(), Vec::with_capacity(cell.text().len() + 8));
        cell.write_sort_key(column.kind, &mut key);
        if self.offer(function, &key, cell.text(), cell.kind()) {
            // Without a fixed-point form, no value is known to be worse.
            self.fixed = fixed.unwrap_or(match function {
                Function::Min => i128::MAX,
                _ => i128::MIN,
            });
        }
        Ok(self.heap_bytes() - before)
    }

    /// Takes a value if it beats the extreme so far. Equal values (`1.0` and `1`) are ordered by
    /// their text, so that arrival order is irrelevant.
    fn offer(&mut self, function: Function, key: &[u8], text: &[u8], kind: Kind) -> bool {
        let rest = self.rest.get_or_insert_default();
        let order = (key, text).cmp(&(&rest.key, &rest.text));
        let is_better = match function {
            Function::Min => order.is_lt(),
            _ => order.is_gt(),
        };
        if !is_better && !rest.key.is_empty() {
            return false;
        }
        key.clone_into(&mut rest.key);
        text.clone_into(&mut rest.text);
        rest.kind = kind;
        true
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.rest.as_ref().map_or(0, |rest| {
            size_of::<Rest>() + rest.sum.heap_bytes() + rest.key.capacity() + rest.text.capacity()
        })
    }

    /// Appends the state in the form that [`Self::merge`] reads.
    #[inline]
    pub(super) fn encode(&self, function: Function, out: &mut Vec<u8>) {
        write_varint(self.count.into(), out);
        match (function, &self.rest) {
            (Function::Count, _) | (Function::Min | Function::Max, None) => {}
            (Function::Sum | Function::Mean, rest) => {
                // Zigzag encoding keeps negative numbers short.
                write_varint((self.fixed << 1 ^ self.fixed >> 127).cast_unsigned(), out);
                let Some(rest) = rest else {
                    return write_varint(0, out);
                };
                let terms = serde_json::to_vec(&rest.sum).expect("a sum is plain data");
                write_bytes(&terms, out);
            }
            (Function::Min | Function::Max, Some(rest)) => {
                let kind = KINDS.iter().position(|kind| *kind == rest.kind);
                write_varint(kind.expect("an extreme is not null") as u128, out);
                write_bytes(&rest.key, out);
                write_bytes(&rest.text, out);
            }
        }
    }

    /// Merges the encoded state at the front of `bytes`, and consumes it; `None` if it is invalid.
    #[inline]
    pub(super) fn merge(&mut self, function: Function, bytes: &mut &[u8]) -> Option<()> {
        let count = u64::try_from(read_varint(bytes)?).ok()?;
        self.count = self.count.checked_add(count)?;
        match function {
            Function::Sum | Function::Mean => {
                let zigzag = read_varint(bytes)?;
                let term = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
                match self.fixed.checked_add(term) {
                    Some(sum) => self.fixed = sum,
                    None => self.rest.get_or_insert_default().sum.add_fixed(term),
                }
                let terms = read_bytes(bytes)?;
                if !terms.is_empty() {
                    let terms = serde_json::from_slice(terms).ok()?;
                    self.rest.get_or_insert_default().sum.merge(&terms);
                }
            }
            Function::Min | Function::Max if count > 0 => {
                let kind = *KINDS.get(usize::try_from(read_varint(bytes)?).ok()?)?;
                let (key, text) = (read_bytes(bytes)?, read_bytes(bytes)?);
                self.offer(function, key, text, kind);
            }
            Function::Count | Function::Min | Function::Max => {}
        }
        Some(())
    }

    /// Appends the result. Counts and ordinary sums need no allocation.
    pub(super) fn write(self, function: Function, dialect: Dialect, out: &mut Vec<u8>) {
        match (function, i64::try_from(self.count)) {
            (Function::Count, Ok(count)) => Value::Integer(count).write(Kind::Number, dialect, out),
            (Function::Sum, Ok(1..)) if self.rest.is_none() && has_bare_numbers(dialect) => {
                write_fixed(self.fixed, out);
            }
            _ => dialect.write(&self.finish(function), out),
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "a mean is a float")]
    fn finish(self, function: Function) -> Cell<'static> {
        let text = match function {
            Function::Count => self.count.to_string().into_bytes(),
            _ if self.count == 0 => return Cell::NULL,
            Function::Sum => self.sum(),
            Function::Mean => {
                let count = self.count as f64;
                let total = String::from_utf8_lossy(&self.sum()).parse::<f64>();
                let mean = total.expect("a sum is written as a number") / count;
                let mut text = Vec::new();
                if mean.is_finite() {
                    text = mean.to_string().into_bytes();
                } else {
                    Number::Special(mean).write(&mut text);
                }
                text
            }
            Function::Min | Function::Max => {
                return self.rest.map_or(Cell::NULL, |rest| Cell::new(rest.kind, rest.text));
            }
        };
        Cell::new(Kind::Number, text)
    }

    fn sum(self) -> Vec<u8> {
        let Some(mut rest) = self.rest else {
            let mut text = Vec::with_capacity(40);
            write_fixed(self.fixed, &mut text);
            return text;
        };
        rest.sum.add_fixed(self.fixed);
        rest.sum.text()
    }
}

#[inline(always)]
fn add_while(
    states: &mut [State],
    stride: usize,
    groups: &[u32],
    terms: &[Term],
    add: impl Fn(&mut State, i128) -> bool,
) -> usize {
    for (at, (group, term)) in groups.iter().zip(terms).enumerate() {
        let state = &mut states[*group as usize * stride];
        if term.0 > Term::OTHER.0 && add(state, term.0) {
            state.count += 1;
        } else if *term != Term::NULL {
            return at;
        }
    }
    groups.len()
}

/// LEB128. A sum has ten bytes or more, so the first eight are written at once.
#[inline(always)]
fn write_varint(mut number: u128, out: &mut Vec<u8>) {
    while number >> 56 != 0 {
        let bits = (number & 0x00ff_ffff_ffff_ffff) as u64;
        let bits = (bits & 0x0fff_ffff) | (bits >> 28) << 32;
        let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x0fff_c000_0fff_c000) << 2;
        let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x3f80_3f80_3f80_3f80) << 1;
        out.extend_from_slice(&(bits | CONTINUED).to_le_bytes());
        number >>= 56;
    }
    let number = (number & 0x00ff_ffff_ffff_ffff) as u64;
    stdx::leb128::write(number, |byte| out.push(byte));
}

#[inline(always)]
pub(super) fn read_varint(bytes: &mut &[u8]) -> Option<u128> {
    let (mut number, mut shift) = (0, 0);
    if let Some((word, rest)) = bytes.split_first_chunk()
        && let bits = u64::from_le_bytes(*word)
        && bits & CONTINUED == CONTINUED
    {
        let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x7f00_7f00_7f00_7f00) >> 1;
        let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x3fff_0000_3fff_0000) >> 2;
        let bits = (bits & 0x0fff_ffff) | (bits >> 32) << 28;
        (number, shift, *bytes) = (bits.into(), 56, rest);
    }
    while shift < u128::BITS {
        let byte = *bytes.split_off_first()?;
        number |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_varint(bytes.len() as u128, out);
    out.extend_from_slice(bytes);
}

fn read_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(read_varint(bytes)?).ok()?;
    bytes.split_off(..len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_length_read_back() {
        let numbers = (0..128).flat_map(|bit| [1 << bit, u128::MAX >> bit]);
        for number in numbers.chain(0..300) {
            let mut bytes = Vec::new();
            write_varint(number, &mut bytes);
            let septets = bytes.iter().rev().map(|byte| u128::from(byte & 0x7f));
            assert_eq!(septets.fold(0, |all, septet| all << 7 | septet), number);
            let mut rest = &bytes[..];
            assert_eq!((read_varint(&mut rest), rest.len()), (Some(number), 0));
            assert_eq!(read_varint(&mut &bytes[..bytes.len() - 1]), None);
        }
    }
}
