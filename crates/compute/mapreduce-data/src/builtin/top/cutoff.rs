//! Late materialization: a first pass over one Parquet column finds the batches that hold the best
//! rows, so that the other columns are decoded only there. It starts with the row groups whose
//! statistics are best, and omits those that cannot reach the cutoff.

use std::collections::BTreeSet;

use crate::table::{Kind, Value};
#[cfg(feature = "parquet")]
use crate::{
    error::TaskError, input::Batches, progress::Cancel, split::Split, table::Column, table::Entries,
};

/// The score of a null, which comes last in either order.
const NULL: i128 = i128::MIN;
/// The score of a value that has no place in the order of scores.
const UNKNOWN: i128 = i128::MAX;

/// A bound on the best rows of a split.
pub(super) struct Cutoff {
    /// None of them has a lower [`score`].
    pub(super) least: i128,
    /// The positions of the batches that reach it.
    pub(super) batches: BTreeSet<u64>,
}

#[cfg(feature = "parquet")]
impl Cutoff {
    /// For the best `count` rows; `None` if the file lacks the column or a value has no score.
    pub(super) fn find(
        split: &Split,
        column: &Column,
        count: usize,
        is_descending: bool,
        cancel: &Cancel,
    ) -> Result<Option<Self>, TaskError> {
        let mut batches = Batches::open(split, core::slice::from_ref(&column.name))?;
        let (mut by_entry, mut dictionary) = (Vec::new(), crate::table::Dictionary::default());
        let (mut least, mut best, mut by_batch) = (NULL, Vec::<i128>::new(), Vec::new());
        let ceiling = |bounds: Option<[i64; 2]>| {
            let extreme = bounds.map(|bounds| Value::Integer(bounds[usize::from(is_descending)]));
            extreme.map_or(UNKNOWN, |extreme| score(extreme, column.kind, is_descending))
        };
        let mut zones = batches.zones();
        zones.sort_by_key(|zone| core::cmp::Reverse(ceiling(zone.bounds)));
        for zone in &zones {
            if ceiling(zone.bounds) < least {
                break;
            }
            batches.seek(zone);
            while let Some(batch) = batches.next()? {
                cancel.check()?;
                let Some(vector) = &batch.columns[0] else {
                    return Ok(None);
                };
                if let (Entries::Integers(values) | Entries::Decimals(values, _), Some(plain)) =
                    (&vector.entries, vector.plain_entries(&(0..batch.rows)))
                {
                    let values = values[plain].iter().copied();
                    let extreme = if is_descending { values.max() } else { values.min() };
                    let extreme = extreme.map_or(Value::Null, Value::Integer);
                    if score(extreme, column.kind, is_descending) < least {
                        continue;
                    }
                }
                by_entry.truncate(vector.reuse(&mut dictionary));
                vector.entries.map_into(&mut by_entry, |it| score(it, column.kind, is_descending));
                let scores =
                    vector.indexes.iter().map(|at| *by_entry.get(*at as usize).unwrap_or(&NULL));
                let known = best.len();
                best.extend(scores.filter(|score| *score >= least));
                match best[known..].iter().max() {
                    Some(&UNKNOWN) => return Ok(None),
                    most => by_batch.extend(most.map(|most| (batch.position, *most))),
                }
                if best.len() >= 2 * count {
                    least = keep_highest(&mut best, count);
                }
            }
            if best.len() >= count {
                least = keep_highest(&mut best, count);
            }
        }
        let reaching = by_batch.into_iter().filter(|(_, most)| *most >= least);
        Ok(Some(Self { least, batches: reaching.map(|(position, _)| position).collect() }))
    }
}

/// A better value in a file's column never has a lower score, but may have the same.
#[inline(always)]
pub(super) fn score(value: Value<'_>, column: Kind, is_descending: bool) -> i128 {
    let prefix = |text: &[u8]| {
        let (mut bytes, len) = ([0; 16], text.len().min(15));
        bytes[1..=len].copy_from_slice(&text[..len]);
        i128::from_be_bytes(bytes)
    };
    let of_float = |number: f64| {
        // NaN has the largest magnitude, and both zeros have the same.
        let magnitude = i128::from(number.abs().to_bits().min(f64::INFINITY.to_bits() + 1));
        if number < 0.0 { -magnitude } else { magnitude }
    };
    let score = match (value, column) {
        (Value::Null, _) => return NULL,
        (Value::Integer(number) | Value::Decimal(number, _), Kind::Number) => {
            Some(i128::from(number))
        }
        (Value::Float(number), Kind::Number) => Some(of_float(number)),
        (Value::Single(number), Kind::Number) => Some(of_float(number.into())),
        (Value::Moment(..), Kind::Text) => value.moment(),
        (Value::Text(text), Kind::Text) => Some(prefix(text)),
        _ => None,
    };
    score.map_or(UNKNOWN, |score| if is_descending { score } else { !score })
}

/// Keeps the `count` highest scores, and returns the lowest of those.
#[cfg(feature = "parquet")]
fn keep_highest(scores: &mut Vec<i128>, count: usize) -> i128 {
    scores.select_nth_unstable_by(count - 1, |one, other| other.cmp(one));
    scores.truncate(count);
    scores[count - 1]
}
