//! All item names in one string, for substring search. One linear scan is faster than following a
//! pointer per name.

/// The number of removed names above which the text is rebuilt, once they outnumber the others.
const GONE_MIN: usize = 100;

/// Normalizes case and whitespace for comparison.
pub(super) fn folded(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    // A final sigma of a query may be inside a word of the name.
    words.join(" ").to_lowercase().replace('\u{3c2}', "\u{3c3}")
}

/// All names, each terminated by a newline, which no name contains.
#[derive(Debug, Default)]
pub(super) struct Names {
    text: String,
    /// Each name's offset and item; `None` if it was removed.
    begins: Vec<(usize, Option<u64>)>,
    gone: usize,
}

impl Names {
    /// Adds a name and returns its position.
    pub(super) fn insert(&mut self, item: u64, name: &str) -> usize {
        self.begins.push((self.text.len(), Some(item)));
        self.text.push_str(&folded(name));
        self.text.push('\n');
        self.begins.len() - 1
    }

    /// Removes the name at a position.
    pub(super) fn remove(&mut self, at: usize) {
        self.begins[at].1 = None;
        self.gone += 1;
    }

    /// Compacts the text if most names were removed. Returns the new positions.
    pub(super) fn tidy(&mut self) -> Vec<(u64, usize)> {
        if self.gone < GONE_MIN || self.gone * 2 < self.begins.len() {
            return Vec::new();
        }
        let old = core::mem::take(self);
        let mut moved = Vec::with_capacity(old.begins.len() - old.gone);
        for (begin, item) in old.begins {
            let name = old.text[begin..].lines().next().unwrap_or_default();
            if let Some(item) = item {
                moved.push((item, self.insert(item, name)));
            }
        }
        moved
    }

    /// The ids of the items whose name contains a folded text.
    pub(super) fn find(&self, part: &str) -> Vec<u64> {
        let mut found = Vec::new();
        let mut name = 0;
        for (at, _) in self.text.match_indices(part) {
            let is_before = |next: &(usize, _)| next.0 <= at;
            while self.begins.get(name + 1).is_some_and(is_before) {
                name += 1;
            }
            let item = self.begins[name].1;
            if item.is_some() && found.last().copied() != item {
                found.extend(item);
            }
        }
        found.sort_unstable();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_compacted_once_half_of_many_names_are_gone() {
        // The number of names, and how many must be removed before compaction.
        for (count, gone_min) in [(300_usize, 150), (100, GONE_MIN)] {
            let mut names = Names::default();
            let places: Vec<usize> = (0..count)
                .map(|item| names.insert(item as u64, &format!("Lamp {item:03}")))
                .collect();
            let length = names.text.len();
            for (gone, place) in places.into_iter().take(gone_min).enumerate() {
                assert_eq!(names.tidy(), [], "{gone} of {count} are gone");
                names.remove(place);
            }
            assert_eq!(names.text.len(), length);
            let left = (gone_min..count).map(|item| item as u64).zip(0..);
            assert_eq!(names.tidy(), left.collect::<Vec<_>>());
            assert_eq!(names.text.len(), length - length / count * gone_min);
            assert_eq!(names.find("lamp 149"), [0; 0]);
            assert_eq!(names.find("lamp 299").len(), names.begins.len() / 150);
        }
    }
}
