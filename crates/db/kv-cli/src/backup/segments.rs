//! Finds the files of an archive that lack a segment, without reading the header of every point.
//!
//! A point's header has the sum of its own segments and those of its ancestors. Where the sums of two
//! points differ by that of the listed segments between them, none of those is missing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use backup::archive::{Catalog, FileReader, Point, Segment, Segments};

use super::folder::Folder;

struct Search<'a> {
    folder: &'a Folder,
    listed: BTreeSet<Segment>,
    /// The sum of the listed segments of each nonce.
    sums: BTreeMap<u64, u64>,
    incomplete: BTreeMap<String, Segment>,
}

/// The names of such files, each with a segment that it lacks.
pub(super) fn incomplete_files(
    folder: &Folder,
    catalog: &Catalog,
) -> Result<BTreeMap<String, Segment>> {
    let (mut listed, mut sums) = (BTreeSet::new(), BTreeMap::<_, u64>::new());
    for hour in folder.names_in(Segment::FOLDER)? {
        let names = folder.names_in(&format!("{}/{hour}", Segment::FOLDER))?;
        listed.extend(names.iter().filter_map(|name| Segment::parse(name)));
    }
    for segment in &listed {
        let sum = sums.entry(segment.id.nonce).or_default();
        *sum = segment.add_to(*sum);
    }
    let mut search = Search { folder, listed, sums, incomplete: BTreeMap::new() };
    for name in catalog.full_backups() {
        search.check(name)?;
    }
    for chain in catalog.chains() {
        let [first, rest @ ..] = &chain[..] else { continue };
        let before = search.check(first.to_string())?;
        search.check_after(before, rest)?;
    }
    Ok(search.incomplete)
}

impl Search<'_> {
    /// Checks the segments of one file, and returns its total; `None` if its header is unreadable,
    /// which is left to `--verify`, or retention has just deleted it.
    fn check(&mut self, name: String) -> Result<Option<u64>> {
        let file = self.folder.open(&name).with_context(|| self.folder.path(&name))?;
        let header = file.and_then(|mut it| Some(FileReader::open(&mut it).ok()?.segments));
        let Some(Segments { own, total }) = header else { return Ok(None) };
        let missing = own.into_iter().find(|it| !self.listed.contains(it));
        self.incomplete.extend(missing.map(|it| (name, it)));
        Ok(Some(total))
    }

    /// Checks the points that follow one with the total `before`, and returns that of the last.
    fn check_after(&mut self, before: Option<u64>, points: &[Point]) -> Result<Option<u64>> {
        let [earlier @ .., last] = points else { return Ok(before) };
        let total = self.check(last.to_string())?;
        let sums = points.iter().filter_map(|it| self.sums.get(&it.id.nonce));
        let expected = before.map(|before| sums.fold(before, |sum, it| sum.wrapping_add(*it)));
        if total.is_none() || total != expected {
            // The last point was just checked, so it only ends the second half.
            let (first, second) = points.split_at(points.len() / 2);
            if !earlier.is_empty() {
                let middle = self.check_after(before, first)?;
                self.check_after(middle, second)?;
            }
        }
        Ok(total)
    }
}
