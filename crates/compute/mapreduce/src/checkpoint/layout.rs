//! The map tasks of a job, and which of them survive a change of its input files.
//!
//! A task's result depends on its number: in a job without a reducer, that decides the order of the
//! output. A task therefore keeps its number, its *label*, when files before it come or go. A task
//! that is added later gets an unused label, and sorts with the original task before it.

use std::collections::BTreeMap;

use mapreduce_data::Split;
use serde::{Deserialize, Serialize};

use crate::spec::MapInput;

/// The map tasks, in input order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Layout {
    pub(crate) tasks: Vec<Task>,
    /// The number of original tasks, whose labels were their positions.
    pub(crate) originals: u32,
    /// The first label that no task has ever had.
    unused: u32,
}

/// One map task.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Task {
    pub(crate) input: MapInput,
    pub(crate) label: u32,
    /// The label of the last original task up to this one, when it was planned.
    pub(crate) rank: Option<u32>,
}

impl Layout {
    pub(crate) fn new(inputs: Vec<MapInput>) -> Self {
        let task = |(input, label)| Task { input, label, rank: Some(label) };
        let tasks: Vec<Task> = inputs.into_iter().zip(0..).map(task).collect();
        let count = tasks.last().map_or(0, |last| last.label + 1);
        Self { tasks, originals: count, unused: count }
    }

    /// The layout for the present files, which are cut into `splits`. `assign` makes new tasks of
    /// some splits. `None` if no task survives.
    pub(crate) fn adapted<E>(
        &self,
        splits: &[Split],
        assign: impl Fn(Vec<Split>) -> Result<Vec<MapInput>, E>,
    ) -> Result<Option<Self>, E> {
        // Tasks with equal inputs share a row group, and survive together.
        let groups: Vec<&[Task]> = self.tasks.chunk_by(|a, b| a.input == b.input).collect();
        let splits = with_earlier_cuts(splits, &groups);
        let starts: BTreeMap<_, usize> =
            groups.iter().map(|group| start(&group[0].input.splits()[0])).zip(0..).collect();
        let mut layout = Self { tasks: Vec::new(), ..*self };
        let (mut rest, mut added, mut first_allowed) = (splits.as_slice(), Vec::new(), 0);
        while let [split, after @ ..] = rest {
            let is_usable = |at: &&usize| {
                **at >= first_allowed && rest.starts_with(groups[**at][0].input.splits())
            };
            let Some(&at) = starts.get(&start(split)).filter(is_usable) else {
                added.push(split.clone());
                rest = after;
                continue;
            };
            layout.add(core::mem::take(&mut added), &assign)?;
            layout.tasks.extend_from_slice(groups[at]);
            (rest, first_allowed) = (&rest[groups[at][0].input.splits().len()..], at + 1);
        }
        layout.add(added, &assign)?;
        Ok((first_allowed > 0).then_some(layout))
    }

    fn add<E>(
        &mut self,
        splits: Vec<Split>,
        assign: impl Fn(Vec<Split>) -> Result<Vec<MapInput>, E>,
    ) -> Result<(), E> {
        if splits.is_empty() {
            return Ok(());
        }
        let rank = self.tasks.last().and_then(|last| last.rank);
        for input in assign(splits)? {
            self.tasks.push(Task { input, label: self.unused, rank });
            self.unused += 1;
        }
        Ok(())
    }
}

/// The present files, each of which is cut as it was before if it seems unchanged. The cuts depend
/// on the number of workers.
fn with_earlier_cuts(splits: &[Split], groups: &[&[Task]]) -> Vec<Split> {
    let earlier: Vec<Split> = groups.iter().flat_map(|it| it[0].input.splits()).cloned().collect();
    let earlier: BTreeMap<_, &[Split]> = files(&earlier).map(|it| (start(&it[0]), it)).collect();
    let whole = |split: &Split| Split { len: 0, ..split.clone() };
    let end = |file: &[Split]| file.last().map(|last| last.start + last.len);
    let cut = |file| -> &[Split] {
        let file: &[Split] = file;
        let is_same = |old: &&[Split]| whole(&old[0]) == whole(&file[0]) && end(old) == end(file);
        earlier.get(&start(&file[0])).copied().filter(is_same).unwrap_or(file)
    };
    files(splits).flat_map(cut).cloned().collect()
}

fn files(splits: &[Split]) -> impl Iterator<Item = &[Split]> {
    splits.chunk_by(|a, b| a.input == b.input && a.location == b.location && a.start < b.start)
}

fn start(split: &Split) -> (u32, &str, u64) {
    (split.input, &split.location, split.start)
}

#[cfg(test)]
mod tests {
    use mapreduce_data::{Compression, Encoding, Format};

    use super::*;

    /// A split of `len` bytes from `start`, in a file of 100 bytes, or of 200 if its name is in
    /// upper case.
    fn split(name: char, start: u64, len: u64) -> Split {
        Split {
            input: 0,
            location: name.to_lowercase().to_string(),
            start,
            len,
            file_len: if name.is_uppercase() { 200 } else { 100 },
            format: Format::Text,
            compression: Compression::None,
            encoding: Encoding::Auto,
        }
    }

    fn whole(names: &str) -> Vec<Split> {
        names
            .chars()
            .map(|name| split(name, 0, if name.is_uppercase() { 200 } else { 100 }))
            .collect()
    }

    fn adapted(layout: &Layout, names: &str) -> Option<Layout> {
        let assign = |splits: Vec<Split>| Ok::<_, ()>(splits.into_iter().map(Into::into).collect());
        layout.adapted(&whole(names), assign).unwrap()
    }

    fn labels(layout: &Layout) -> Vec<(u32, Option<u32>)> {
        layout.tasks.iter().map(|task| (task.label, task.rank)).collect()
    }

    #[test]
    fn a_task_keeps_its_label_when_other_files_come_go_or_change() {
        let first = Layout::new(whole("bdfh").into_iter().map(Into::into).collect());
        assert_eq!(adapted(&first, "bdfh").as_ref(), Some(&first));
        let second = adapted(&first, "abDhi").unwrap();
        let expected = [(4, None), (0, Some(0)), (5, Some(0)), (3, Some(3)), (6, Some(3))];
        assert_eq!(labels(&second), expected);
        let third = adapted(&second, "Deh").unwrap();
        assert_eq!(labels(&third), [(5, Some(0)), (7, Some(0)), (3, Some(3))]);
        assert_eq!(labels(&adapted(&first, "db").unwrap()), [(1, Some(1)), (4, Some(1))]);
        assert_eq!(adapted(&first, "xB"), None);
    }

    #[test]
    fn a_file_keeps_its_cuts_and_a_task_of_several_files_needs_them_all() {
        let halves = [split('a', 0, 40), split('a', 40, 60)].map(MapInput::from);
        let together = MapInput::try_from(whole("bd")).unwrap();
        let first = Layout::new([&halves[..], &[together]].concat());
        assert_eq!(adapted(&first, "abd").as_ref(), Some(&first));
        let labels: Vec<u32> =
            adapted(&first, "abcd").unwrap().tasks.iter().map(|it| it.label).collect();
        assert_eq!(labels, [0, 1, 3, 4, 5]);
    }
}
