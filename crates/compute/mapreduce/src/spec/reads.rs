//! The splits of one map task, and their compact serialization.

use mapreduce_data::Split;
use serde::{Deserialize, Serialize};

/// One map's input: a part of a file, or several small files.
///
/// One split is written as itself. Several are written as runs of files that differ in name and
/// length alone, so that a job with a million files has a specification of some megabytes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(into = "Written", try_from = "Written")]
pub(crate) struct MapInput {
    splits: Vec<Split>,
    /// For each split, the [mark](mapreduce_data::input_mark) of its file when the job was planned.
    /// Empty if none has one.
    marks: Vec<Option<u32>>,
}

impl MapInput {
    /// The splits, in the order in which they are read: at least one.
    #[must_use]
    pub(crate) fn splits(&self) -> &[Split] {
        &self.splits
    }

    /// The split, if there is only one.
    #[must_use]
    pub(crate) fn single(&self) -> Option<&Split> {
        match self.splits.as_slice() {
            [one] => Some(one),
            _ => None,
        }
    }

    pub(crate) fn marks(&self) -> &[Option<u32>] {
        &self.marks
    }

    pub(crate) fn with_marks(self, mut marks: Vec<Option<u32>>) -> Self {
        if marks.iter().all(Option::is_none) {
            marks.clear();
        }
        Self { marks, ..self }
    }
}

impl From<Split> for MapInput {
    fn from(split: Split) -> Self {
        Self { splits: vec![split], marks: Vec::new() }
    }
}

impl TryFrom<Vec<Split>> for MapInput {
    type Error = &'static str;

    fn try_from(splits: Vec<Split>) -> Result<Self, Self::Error> {
        if splits.is_empty() {
            return Err("a map must read something");
        }
        Ok(Self { splits, marks: Vec::new() })
    }
}

#[derive(Deserialize, Serialize)]
#[serde(untagged)]
enum Written {
    One {
        #[serde(flatten)]
        split: Split,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        marks: Vec<Option<u32>>,
    },
    Several(Vec<Run>),
}

/// Files that differ only in name and length.
#[derive(Deserialize, Serialize)]
struct Run {
    /// What they have in common. Its location is their folder, and its length is 0 where each file is
    /// read as a whole.
    like: Split,
    files: Vec<(String, u64)>,
    /// In the first run, those of all runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    marks: Vec<Option<u32>>,
}

impl From<MapInput> for Written {
    fn from(MapInput { splits, marks }: MapInput) -> Self {
        match <[Split; 1]>::try_from(splits) {
            Ok([split]) => Self::One { split, marks },
            Err(splits) => {
                let runs = splits.chunk_by(|one, other| like(one) == like(other));
                let mut runs: Vec<Run> = runs.map(Run::of).collect();
                runs[0].marks = marks;
                Self::Several(runs)
            }
        }
    }
}

impl TryFrom<Written> for MapInput {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        match written {
            Written::One { split, marks } => Ok(Self::from(split).with_marks(marks)),
            Written::Several(runs) => {
                let splits: Vec<Split> = runs.iter().flat_map(Run::splits).collect();
                let marks = runs.into_iter().flat_map(|run| run.marks).collect();
                Ok(Self::try_from(splits)?.with_marks(marks))
            }
        }
    }
}

/// A split's shared fields, without its file name and length.
fn like(split: &Split) -> Split {
    Split {
        location: String::new(),
        // For Parquet, lengths count row groups.
        len: if split.len == split.file_len { 0 } else { split.len },
        file_len: 0,
        ..split.clone()
    }
}

impl Run {
    fn of(splits: &[Split]) -> Self {
        let first = &splits[0];
        let folder = splits.iter().fold(first.location.as_str(), |common, split| {
            let same = common.bytes().zip(split.location.bytes());
            let same = same.take_while(|(one, other)| one == other).count();
            // Both strings are cut after a slash, which is a character boundary.
            let end = common.as_bytes()[..same].iter().rposition(|byte| *byte == b'/');
            &common[..end.map_or(0, |end| end + 1)]
        });
        let file = |split: &Split| (split.location[folder.len()..].to_owned(), split.file_len);
        Self {
            like: Split { location: folder.to_owned(), ..like(first) },
            files: splits.iter().map(file).collect(),
            marks: Vec::new(),
        }
    }

    fn splits(&self) -> impl Iterator<Item = Split> + use<'_> {
        let Self { like, files, .. } = self;
        files.iter().map(|(name, file_len)| Split {
            location: format!("{}{name}", like.location),
            len: if like.len == 0 { *file_len } else { like.len },
            file_len: *file_len,
            ..like.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use mapreduce_data::{Compression, Format};

    use super::*;

    fn split(location: &str, len: u64, file_len: u64, format: Format) -> Split {
        Split {
            input: 1,
            location: location.to_owned(),
            start: 0,
            len,
            file_len,
            format,
            compression: Compression::None,
            encoding: mapreduce_data::Encoding::Bytes,
        }
    }

    #[test]
    fn one_split_is_written_as_it_always_was() {
        let split = split("/in/a", 5, 9, Format::Text);
        let json = serde_json::to_string(&MapInput::from(split.clone())).unwrap();
        assert_eq!(json, serde_json::to_string(&split).unwrap());
        assert_eq!(serde_json::from_str::<MapInput>(&json).unwrap().single(), Some(&split));
        // A reader of plain splits ignores the marks.
        let marked = MapInput::from(split.clone()).with_marks(vec![Some(7)]);
        let json = serde_json::to_string(&marked).unwrap();
        assert_eq!(serde_json::from_str::<MapInput>(&json).unwrap(), marked);
        assert_eq!(serde_json::from_str::<Split>(&json).unwrap(), split);
    }

    #[test]
    fn files_of_one_folder_take_little_more_than_their_names() {
        let name = |number| format!("/data/a long way/down/\u{fc}{number}.txt");
        let mut splits: Vec<Split> =
            (10..99).map(|number| split(&name(number), number, number, Format::Text)).collect();
        let json = |splits: &[Split]| {
            let input = MapInput::try_from(splits.to_vec()).unwrap();
            let json = serde_json::to_string(&input).unwrap();
            assert_eq!(serde_json::from_str::<MapInput>(&json).unwrap(), input);
            json
        };
        assert!(json(&splits).len() < 89 * 20 + 200);
        splits.push(split("/data/rows", 2, 1_000, Format::Parquet));
        splits.push(split("elsewhere", 0, 0, Format::Text));
        json(&splits);
        assert!(serde_json::from_str::<MapInput>("[]").is_err());
    }
}
