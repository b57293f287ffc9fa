//! Confirms the points of a file that has grown while it was read.
//!
//! Its time of modification no longer shows whether it was only appended to.

use kmeans_kernels::Isa;

use crate::input::{Dataset, InputError};
use crate::part::{Part, Question};

/// The input is read again in pieces of about this size.
const PIECE_BYTES: u64 = 64 << 20;

/// Fails unless the input still has the points with this [digest](Question::Digest).
pub(crate) fn confirm(dataset: &Dataset, digest: u128) -> Result<(), InputError> {
    let bytes: u64 = dataset.split(1).concat().iter().map(|segment| segment.length).sum();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut rows, mut found) = (0, 0);
    for segments in dataset.split(usize::try_from(bytes / PIECE_BYTES + 1).unwrap_or(usize::MAX)) {
        let mut part = Part::read(&segments, dataset.transform(), threads, Isa::detect())?;
        part.first_row = rows;
        rows += part.facts().rows;
        found += part.ask(Question::Digest, &[]).total;
    }
    match dataset.grown()? {
        Some(location) if found != digest => Err(InputError::changed(location)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Preprocessing, Reading};

    #[test]
    fn an_edit_that_an_append_hides_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let (path, rows) = (directory.path().join("points.csv"), "0,0\n".repeat(3_000));
        let write = |middle: &str, end: &str| {
            std::fs::write(&path, format!("{rows}{middle}{rows}{end}")).unwrap();
        };
        write("1,2\n3,4\n", "");
        let (inputs, preprocessing) = ([path.display().to_string()], Preprocessing::default());
        let dataset = Dataset::inspect_with(&inputs, &Reading::default(), &preprocessing).unwrap();
        let whole = dataset.split(1).concat();
        let mut part = Part::read(&whole, dataset.transform(), 7, Isa::detect()).unwrap();
        let digest = part.ask(Question::Digest, &[]).total;
        write("1,2\n3,4\n", "5,5\n");
        confirm(&dataset, digest).unwrap();
        // These keep the size, and the sum of squares.
        for edited in ["2,1\n3,4\n", "3,4\n1,2\n", "1,4\n3,2\n"] {
            write(edited, "5,5\n");
            let error = confirm(&dataset, digest).unwrap_err().to_string();
            assert!(error.contains("changed during the job"), "{error}");
        }
    }
}
