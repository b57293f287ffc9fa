//! A cluster's archive for point-in-time recovery: full backups, and the Raft logs between them.
//!
//! A *restore point* names a log position in every group, which together were the cluster's state
//! at one instant. Its file has the entries since its parent point, and a snapshot of each group
//! that the parent lacks. A *full backup* has a snapshot of every group, each taken at some time
//! after one point. Replaying the files after that point makes the snapshots consistent.
//!
//! In a sharded cluster, the groups' own nodes upload most of these bytes, as [`Segment`]s. The file
//! of the point or the full backup lists its segments and is written last, so a segment that no
//! file lists is never read.
//!
//! Files are immutable and have unique names, and they hold only committed entries. So archivers
//! need no lock: a deposed one merely adds a branch, whose points are valid too. A clone of the
//! cluster adds a long branch with other data, which the catalog reports as [`Rivals`].

mod catalog;
mod file;
mod name;
mod replay;
mod segment;
mod time;

pub use catalog::{Catalog, Plan, Rivals};
pub use file::{FileReader, FileWriter, Position, Positions};
pub use name::{Coverage, Point, PointId};
pub use replay::{Replay, ReplayError};
pub use segment::{Segment, Segments};
pub use time::Timestamp;
