//! The names under which Kontiki's own services keep their state.

use stdx::glob::glob_match;

/// The keys of one of Kontiki's own services.
#[derive(Debug)]
pub struct Service {
    /// The key that tells that the state has moved.
    pub marker: &'static str,
    /// Glob patterns that match all keys of the service, and as few others as possible.
    pub patterns: &'static [&'static str],
}

impl Service {
    /// The shop's records and accounts.
    pub const MARKET: Self = Self {
        marker: "market/moved",
        patterns: &[
            "accounts/market/access/*",
            "accounts/market/person/*",
            "accounts/market/session/*",
            "accounts/market/spent/*",
            "market/catalogue",
            "market/courier",
            "market/currency",
            "market/format",
            "market/identity",
            "market/restored",
            "market/settings",
            "market/snapshot",
            "market/{[a-z]*.[0-6][0-9]}/*",
            "market/{dispute}/*",
            "market/{failed-refund}/*",
            "market/{fan}/*",
            "market/{hour}/*",
            "market/{image.*}/*",
            "market/{journal.*}/*",
            "market/{legal}/*",
            "market/{outbox}/*",
            "market/{refund}/*",
            "market/{reserved}/*",
            "market/{session}/*",
            "market/{unused-picture}/*",
        ],
    };

    /// The game's accounts.
    pub const GAME: Self = Self {
        marker: "accounts/mud/moved",
        patterns: &[
            "accounts/mud/access/*",
            "accounts/mud/person/*",
            "accounts/mud/session/*",
            "accounts/mud/spent/*",
        ],
    };

    /// The jobs of `kontiki mr coordinator`.
    pub const COORDINATOR: Self = Self {
        marker: "mr/moved",
        patterns: &["mr/job/*", "mr/leader", "mr/log/*", "mr/probe", "mr/spec/*"],
    };

    /// The mining pool's jobs.
    pub const POOL: Self =
        Self { marker: "miner/moved", patterns: &["miner/identity", "miner/job/*"] };

    /// Every service.
    pub const ALL: [Self; 4] = [Self::MARKET, Self::GAME, Self::COORDINATOR, Self::POOL];

    /// Whether a name has the shape of one of its keys.
    #[must_use]
    pub fn has(&self, name: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| glob_match(pattern.as_bytes(), name))
    }

    /// The prefixes to list for its keys: the start of each pattern, once.
    #[must_use]
    pub fn prefixes(&self) -> Vec<&'static str> {
        let start = |pattern: &&'static str| pattern.split(['*', '?', '[']).next();
        let mut starts: Vec<_> = self.patterns.iter().filter_map(start).collect();
        starts.sort_unstable();
        starts.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        starts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_another_one_covers_is_not_listed() {
        let patterns = &["a/{x}/*", "a/one", "a/{*.[0-9]}/*", "b/?"];
        assert_eq!(Service { marker: "a/moved", patterns }.prefixes(), ["a/one", "a/{", "b/"]);
    }
}
