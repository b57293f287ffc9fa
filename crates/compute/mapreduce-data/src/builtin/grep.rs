//! `grep`: the lines that match a pattern, as `file:byte:line` in the order of files and bytes
//! (within each output file).

use std::sync::{Arc, LazyLock};

use regex::bytes::{Match, Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Hir, HirKind};

use crate::builtin::Arguments;
use crate::error::{SpecError, UserError};
use crate::function::{Emit, Job, Mapper, Output, Record, Reducer, TaskContext, Values};
use crate::table::check_utf8;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let pattern = arguments.value("pattern");
    let pattern =
        pattern.ok_or_else(|| arguments.error("pattern", "it is missing: add --arg pattern=.."))?;
    let grep = Grep::new(pattern).map_err(|error| arguments.error("pattern", &error))?;
    Ok(Arc::new(grep))
}

#[derive(Clone, Debug)]
struct Grep {
    regex: Regex,
    /// Also matches the lines that `regex` could match if they were read in another encoding.
    possible: Regex,
    has_word_boundary: bool,
    /// Whether the user has asked to match bytes, whatever they mean.
    is_bytes: bool,
}

impl Grep {
    fn new(pattern: &str) -> Result<Self, String> {
        let regex = Regex::new(pattern).map_err(|error| error.to_string())?;
        let parsed = ParserBuilder::new().utf8(false).build().parse(pattern);
        let parsed = parsed.map_err(|error| error.to_string())?;
        let possible = in_any_encoding(&parsed).to_string();
        // The user's pattern has passed the limits, and this one is only a few times larger.
        let possible =
            RegexBuilder::new(&possible).size_limit(usize::MAX).nest_limit(u32::MAX).build();
        Ok(Self {
            regex,
            possible: possible.map_err(|error| error.to_string())?,
            has_word_boundary: parsed.properties().look_set().contains_word_unicode(),
            is_bytes: pattern.starts_with("(?-u)"),
        })
    }

    /// Whether the encoding of a line that is not UTF-8 could decide if it matches.
    fn is_ambiguous(&self, line: &[u8]) -> bool {
        // An invalid byte may begin a character that ends inside the match, or may be a letter.
        let is_doubtful = |found: Match<'_>| {
            let before = &line[found.start().saturating_sub(4)..found.start()];
            let after = &line[found.end()..line.len().min(found.end() + 4)];
            before.utf8_chunks().last().is_some_and(|chunk| !chunk.invalid().is_empty())
                || self.has_word_boundary
                    && after.utf8_chunks().next().is_some_and(|chunk| chunk.valid().is_empty())
        };
        self.possible.is_match(line) && self.regex.find_iter(line).all(is_doubtful)
    }
}

/// Widens a pattern, so that each character outside ASCII may be in an unknown encoding.
fn in_any_encoding(hir: &Hir) -> Hir {
    match hir.kind() {
        HirKind::Literal(literal) => {
            let Ok(text) = str::from_utf8(&literal.0) else {
                return hir.clone();
            };
            let characters = text.chars().map(|character| {
                let exact = Hir::literal(character.to_string().into_bytes());
                if character.is_ascii() { exact } else { or_unknown(exact) }
            });
            Hir::concat(characters.collect())
        }
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => or_unknown(hir.clone()),
        HirKind::Look(_) if hir.properties().look_set().contains_word_unicode() => Hir::empty(),
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => hir.clone(),
        HirKind::Repetition(repeated) => {
            Hir::repetition(repeated.with(in_any_encoding(&repeated.sub)))
        }
        HirKind::Capture(group) => in_any_encoding(&group.sub),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(in_any_encoding).collect()),
        HirKind::Alternation(parts) => {
            Hir::alternation(parts.iter().map(in_any_encoding).collect())
        }
    }
}

/// Matches `exact`, or a character outside ASCII. It has one or two bytes, three in EUC-JP, or four
/// in GB 18030.
fn or_unknown(exact: Hir) -> Hir {
    static UNKNOWN: LazyLock<Hir> = LazyLock::new(|| {
        let pattern = r"(?s-u)[\x80-\xff].?|\x8f..|(?:[\x81-\xfe][0-9]){2}";
        ParserBuilder::new().utf8(false).build().parse(pattern).expect("the pattern is valid")
    });
    Hir::alternation(vec![exact, UNKNOWN.clone()])
}

impl Job for Grep {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Ok(Box::new(self.clone()))
    }

    fn reducer(&self, _: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        Ok(Box::new(Print))
    }
}

impl Mapper for Grep {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        if !self.is_bytes
            && let Err(reason) = check_utf8(record.bytes)
            && self.is_ambiguous(record.bytes)
        {
            let advice = "or start the pattern with (?-u) to match bytes";
            return Err(UserError::Input(format!("{reason}, {advice}")));
        }
        if self.regex.is_match(record.bytes) {
            let mut key = record.location.as_bytes().to_vec();
            key.push(0);
            key.extend_from_slice(&record.position.to_be_bytes());
            out.emit(&key, record.bytes)?;
        }
        Ok(())
    }
}

struct Print;

impl Reducer for Print {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        let place = key.split_last_chunk::<8>();
        let (location, position) = place.ok_or_else(|| UserError::new("a key has no position"))?;
        let mut line = location.strip_suffix(b"\0").unwrap_or(location).to_vec();
        line.extend_from_slice(format!(":{}:", u64::from_be_bytes(*position)).as_bytes());
        let start = line.len();
        while let Some(value) = values.next()? {
            line.truncate(start);
            line.extend_from_slice(value);
            out.write_line(&line)?;
        }
        Ok(())
    }
}
