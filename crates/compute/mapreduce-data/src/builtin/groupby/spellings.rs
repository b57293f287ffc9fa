//! Noticing text keys that were probably meant to be one, such as `Oslo` and ` OSLO`. They stay
//! separate groups, as in SQL.

use std::collections::BTreeMap;

use unicode_normalization::UnicodeNormalization as _;

use crate::function::Emit;
use crate::table::{Kind, Value};

/// The keys of only so many groups of a split are compared, each up to this length.
const GROUPS_MAX: usize = 1_000;
const KEY_BYTES_MAX: usize = 100;

/// The first values of one key column.
#[derive(Default)]
pub(super) struct Spellings {
    /// The first spelling of each normalized value.
    first: BTreeMap<String, String>,
    groups: usize,
    has_variants: bool,
}

impl Spellings {
    /// Takes the value of a new group.
    pub(super) fn observe(&mut self, value: Value<'_>) {
        if self.groups == GROUPS_MAX {
            return;
        }
        self.groups += 1;
        let cell = value.cell(Kind::Text);
        if cell.text().len() > KEY_BYTES_MAX {
            return;
        }
        let text = String::from_utf8_lossy(cell.text());
        let normalized = text.trim().trim_end_matches('.').nfkc().flat_map(char::to_lowercase);
        let first = self.first.entry(normalized.collect()).or_insert_with(|| text.to_string());
        self.has_variants |= *first != text;
    }

    pub(super) fn count_note(&self, column: &str, out: &mut dyn Emit) {
        if self.has_variants {
            let note = format!(
                "splits in which groups of `{column}` differ only in case, outer spaces, a final \
                 period or Unicode form"
            );
            out.count("table", &note, 1);
        }
    }
}
