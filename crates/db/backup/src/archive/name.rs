//! The names of an archive's files. They link the points, so a listing shows what can be restored.
//!
//! ```text
//! restore point   ID_PARENT_BASE.COVERAGE     `none` stands for no parent or base
//! full backup     ID.full                     the point after which it began
//! lag marker      ID.lag                      empty: the cluster ran, and the archive was behind
//! id              TIME-NONCE                  milliseconds since 1970; a random number
//! ```

use std::fmt;

const NONE: &str = "none";

/// The identity of a restore point. A point is later than its parent.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PointId {
    /// The cluster's date just after the point's instant.
    pub time_ms: u64,
    /// Distinguishes the points of concurrent archivers.
    pub nonce: u64,
}

impl PointId {
    /// The id with which a name begins, also that of a temporary file.
    #[must_use]
    pub fn of_file(name: &str) -> Option<Self> {
        let text = name.split(['_', '.']).next()?;
        let (time, nonce) = text.split_once('-')?;
        let id = Self { time_ms: time.parse().ok()?, nonce: u64::from_str_radix(nonce, 16).ok()? };
        (id.to_string() == text).then_some(id)
    }

    /// The name of the full backup that began after this point.
    #[must_use]
    pub fn full_name(self) -> String {
        format!("{self}.full")
    }

    /// The name of a marker that shows a gap at the end of the archive, up to this time.
    #[must_use]
    pub fn lag_name(self) -> String {
        format!("{self}.lag")
    }
}

impl fmt::Display for PointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{:016x}", self.time_ms, self.nonce)
    }
}

/// What a time between a point and its parent restores.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Coverage {
    /// The state at that time: there is one group, so every prefix of its log is consistent.
    Exact,
    /// The parent.
    Step,
    /// Nothing: the parent is too old to stand for it.
    Gap,
}

/// A restore point. It is displayed as the name of its file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Point {
    /// Its id.
    pub id: PointId,
    /// The point whose logs it continues.
    pub parent: Option<PointId>,
    /// The ancestor after which the latest complete full backup began.
    pub base: Option<PointId>,
    /// The period since the parent.
    pub coverage: Coverage,
}

impl Point {
    /// Parses the name of a point's file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut ids = name.split('_').map(PointId::of_file);
        let (id, parent, base) = (ids.next()??, ids.next()?, ids.next()?);
        let points = [Coverage::Exact, Coverage::Step, Coverage::Gap].map(|coverage| Self {
            id,
            parent,
            base,
            coverage,
        });
        let is_ordered = base <= parent && parent < Some(id);
        points.into_iter().find(|point| is_ordered && point.to_string() == name)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id)?;
        for link in [self.parent, self.base] {
            match link {
                Some(id) => write!(f, "_{id}")?,
                None => write!(f, "_{NONE}")?,
            }
        }
        f.write_str(match self.coverage {
            Coverage::Exact => ".exact",
            Coverage::Step => ".step",
            Coverage::Gap => ".gap",
        })
    }
}
