//! Counts with singular or plural nouns.

use indicatif::HumanCount;

/// `1 key`, `2 keys`, `1,000 keys`.
#[must_use]
pub fn counted(count: u64, thing: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {thing}{plural}", HumanCount(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_not_many() {
        let words = [0, 1, 1_000].map(|count| counted(count, "key"));
        assert_eq!(words, ["0 keys", "1 key", "1,000 keys"]);
    }
}
