//! The types in a [`Schema`]: asking for them, and changing them while a job is planned.

use serde::{Deserialize, Serialize};

use crate::error::SpecError;
use crate::table::{Cell, Kind, Schema, Temporals, Type, temporal};

/// A column with its type, as a job's manifest records it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Field {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    #[serde(rename = "type")]
    pub(crate) data_type: Type,
    /// Whether values come from a source that tells all text from null: JSON, Parquet or a
    /// partition. In a job's CSV, `""` is then empty text, and null markers are text too.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_literal: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) temporals: Temporals,
}

impl Field {
    /// A column that takes its values from both. It has the name of this one.
    pub(crate) fn unify(&self, other: &Self) -> Self {
        let data_type = self.data_type.unify(&other.data_type);
        let both = Self::settled(self.name.clone(), self.kind.unify(other.kind), data_type);
        let temporals = temporal::shared(&self.temporals, &other.temporals);
        Self { is_literal: self.is_literal || other.is_literal, temporals, ..both }
    }

    /// A column whose sources have these unified kinds and types, which may contradict each other.
    pub(super) fn settled(name: String, kind: Kind, data_type: Type) -> Self {
        match data_type.kind() {
            Some(own) if own == kind || data_type.needs_cast() => {
                Self { name, kind: own, data_type, ..Self::default() }
            }
            _ => Self { name, kind, ..Self::default() },
        }
    }
}

/// Says that CSV files with this delimiter have formatted numbers in a column, as in `1.234,5`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Notation {
    pub(super) column: usize,
    pub(super) delimiter: u8,
    pub(super) has_decimal_comma: bool,
}

impl Schema {
    /// A column with its type. A table without columns has no rows, and accepts any index.
    pub(crate) fn field(&self, at: usize) -> Field {
        self.columns.get(at).map_or_else(Field::default, |column| Field {
            name: column.name.clone(),
            kind: column.kind,
            data_type: self.types.get(at).cloned().unwrap_or_default(),
            is_literal: self.literals.contains(&at),
            temporals: self.temporals.get(&at).cloned().unwrap_or_default(),
        })
    }

    /// A column whose values are passed on without their cast. If they need one, it has no type.
    pub(crate) fn uncast_field(&self, at: usize) -> Field {
        let field = self.field(at);
        if self.casts.contains(&at) && !matches!(field.data_type, Type::Decimal { .. }) {
            return Field { kind: Kind::Null, data_type: Type::Inferred, ..field };
        }
        field
    }

    pub(crate) fn fields(&self) -> Vec<Field> {
        (0..self.columns.len()).map(|at| self.field(at)).collect()
    }

    /// A column as a job writes it.
    pub(crate) fn output_field(&self, at: usize) -> Field {
        let field = self.field(at);
        Field { data_type: self.stored.get(at).cloned().unwrap_or(field.data_type), ..field }
    }

    pub(crate) fn output_fields(&self) -> Vec<Field> {
        (0..self.columns.len()).map(|at| self.output_field(at)).collect()
    }

    /// Whether equal values of a column may have different types in its files.
    pub(crate) fn is_mixed(&self, at: usize) -> bool {
        self.mixed.contains(&at)
    }

    /// Whether rows beyond the sample may contradict a column's kind.
    pub(crate) fn is_inferred(&self, at: usize) -> bool {
        self.types.get(at).is_some_and(Type::is_inferred)
    }

    /// Whether a value is like `12E4`, in a column of integers. It is passed on as text.
    pub(crate) fn is_code(&self, at: usize, cell: &Cell<'_>) -> bool {
        self.may_have_codes(at) && cell.may_be_code()
    }

    /// Whether a column's type was inferred from a sample of integers.
    pub(crate) fn may_have_codes(&self, at: usize) -> bool {
        matches!(self.types.get(at), Some(Type::Inferred)) && self.columns[at].kind == Kind::Number
    }

    /// Whether the user has chosen a column's type.
    pub(crate) fn is_declared(&self, at: usize) -> bool {
        self.declared.contains(&at)
    }

    pub(crate) fn has_literals(&self) -> bool {
        !self.literals.is_empty()
    }

    pub(crate) fn has_casts(&self) -> bool {
        !self.casts.is_empty()
    }

    /// Gives a column a type, and has its values converted to it as they are read.
    pub(crate) fn cast(&mut self, at: usize, target: Type) {
        let Some(kind) = target.kind().filter(|_| at < self.types.len()) else {
            return;
        };
        (self.columns[at].kind, self.types[at]) = (kind, target);
        self.formatted.retain(|(column, _)| *column != at);
        self.casts.insert(at);
    }

    /// Makes a column numeric if it has formatted numbers. Columns that a job only passes on or
    /// uses as keys stay text: `1,2` may as well be a list.
    #[doc(hidden)]
    pub fn read_as_numbers(&mut self, at: usize) {
        if !self.is_declared(at) && self.notations.iter().any(|it| it.column == at) {
            let has_integers = self.may_have_codes(at);
            self.cast(at, Type::Number);
            // Later rows may have separators, but those so far do not make it a column of fractions.
            if has_integers {
                self.types[at] = Type::Inferred;
            }
        }
    }

    /// Applies the user's types to the columns that this table has.
    pub(super) fn declare(&mut self, types: &[(String, Type)]) {
        for (name, target) in types {
            if let Ok(at) = self.find(name) {
                self.cast(at, target.clone());
                self.declared.insert(at);
                if let Some(temporals) = self.temporals.get_mut(&at) {
                    temporals.retain(|(_, it)| matches!(it, temporal::Temporal::Zone(_)));
                }
            }
        }
    }

    /// Refuses a used column whose files store durations in different units.
    pub(crate) fn check_units(&self, is_used: impl Fn(usize) -> bool) -> Result<(), SpecError> {
        let mixed = self.mixed_units.iter().find(|at| is_used(**at) && !self.is_declared(**at));
        mixed.map_or(Ok(()), |at| Err(temporal::mixed_units(&self.columns[*at].name)))
    }

    /// Refuses a declared column that none of a job's tables has.
    pub(crate) fn check_declared(
        tables: &[&Self],
        types: &[(String, Type)],
    ) -> Result<(), SpecError> {
        for (name, _) in types {
            let tables = tables.iter().filter(|table| !table.columns.is_empty());
            let reasons: Option<Vec<String>> = tables.map(|table| table.find(name).err()).collect();
            if let Some(reason) = reasons.unwrap_or_default().first() {
                return Err(SpecError::Task(format!("--schema: {reason}")));
            }
        }
        Ok(())
    }
}
