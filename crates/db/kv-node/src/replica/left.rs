//! The directory of a group that this node has left: its `LEFT` file, and the removal of its data.

use core::time::Duration;
use std::path::Path;
use std::{fs, io};

use raft::{HardState, Raft, Restored};
use stdx::{LogIndex, NodeId, Term};

use crate::error::StartError;

const VERSION_LINE: &str = "kontiki-left 1";

/// A storage engine that was just closed may still be writing, and gives no sign when it is done.
const REMOVE_ATTEMPTS: u32 = 200;

const REMOVE_PAUSE: Duration = Duration::from_millis(10);

/// The state that a node keeps of a group that it left: its vote and its last log position. If the
/// group returns, the node votes as if it had never left.
///
/// ```text
/// groups/N/LEFT    kontiki-left 1 | term TERM | voted for NODE, 0 for none | log ended at INDEX of term TERM
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Memory {
    pub(crate) vote: HardState,
    pub(crate) last_index: LogIndex,
    pub(crate) last_term: Term,
}

impl Memory {
    pub(crate) fn of(raft: &Raft) -> Self {
        let (last_term, last_index) = raft.end_to_remember();
        Self { vote: HardState { term: raft.term(), vote: raft.vote() }, last_index, last_term }
    }

    /// Reads the state in a group's directory; the default if this node never left the group.
    pub(crate) fn read(dir: &Path) -> Result<Self, StartError> {
        let file = dir.join("LEFT");
        let text = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text.map_err(|source| StartError::Io {
                action: "read",
                path: file.clone(),
                source,
            })?,
        };
        Self::parse(&text).map_err(|(line, what)| StartError::Malformed { file, line, what })
    }

    fn parse(text: &str) -> Result<Self, (usize, &'static str)> {
        let mut lines = text.lines();
        if lines.next() != Some(VERSION_LINE) {
            return Err((1, "expected `kontiki-left 1`"));
        }
        let mut line = |before: &str| lines.next()?.strip_prefix(before);
        let term = line("term ").and_then(|term| term.parse().ok());
        let term = term.ok_or((2, "expected `term` and a number"))?;
        let vote = line("voted for ").and_then(|node| node.parse().ok());
        let vote: u64 = vote.ok_or((3, "expected `voted for` and a number"))?;
        let end = line("log ended at ").and_then(|end| end.split_once(" of term "));
        let end = end.and_then(|(index, term)| Some((index.parse().ok()?, term.parse().ok()?)));
        let (last_index, last_term) =
            end.ok_or((4, "expected `log ended at`, a number, `of term` and a number"))?;
        Ok(Self {
            vote: HardState { term: Term::new(term), vote: (vote != 0).then(|| NodeId::new(vote)) },
            last_index: LogIndex::new(last_index),
            last_term: Term::new(last_term),
        })
    }

    fn to_text(self) -> String {
        let Self { vote, last_index, last_term } = self;
        format!(
            "{VERSION_LINE}\nterm {}\nvoted for {}\nlog ended at {} of term {}\n",
            vote.term.get(),
            vote.vote.unwrap_or_default().get(),
            last_index.get(),
            last_term.get()
        )
    }

    /// Restores the saved vote if its term is newer.
    pub(crate) fn recall(&self, restored: &mut Restored) {
        if self.vote.term > restored.hard_state.term {
            restored.hard_state = self.vote;
        }
    }
}

/// Persists the state to keep, then commits the group's removal.
pub(crate) fn give_up(dir: &Path, memory: Memory) -> io::Result<()> {
    files::replace(&dir.join("LEFT"), memory.to_text().as_bytes())?;
    let file = dir.join("GROUP");
    match fs::remove_file(&file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => files::sync_names_around(&file),
    }
}

/// Whether a directory belongs to a group that this node has left and not rejoined.
pub(crate) fn is_left(dir: &Path) -> bool {
    dir.join("LEFT").exists() && !dir.join("GROUP").exists()
}

/// Removes the data of a group that was left.
pub(crate) fn clean_up(dir: &Path) -> io::Result<()> {
    for name in ["engine", "snapshots"] {
        let mut attempts = REMOVE_ATTEMPTS;
        loop {
            match fs::remove_dir_all(dir.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(_) if attempts > 0 => {
                    attempts -= 1;
                    std::thread::sleep(REMOVE_PAUSE);
                }
                removed => break removed?,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_must_not_be_forgotten_is_written_and_read() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Memory::read(dir.path()).unwrap(), Memory::default());
        fs::write(dir.path().join("GROUP"), "").unwrap();
        fs::create_dir_all(dir.path().join("engine/1")).unwrap();
        let memory = Memory {
            vote: HardState { term: Term::new(7), vote: Some(NodeId::new(2)) },
            last_index: LogIndex::new(99),
            last_term: Term::new(6),
        };
        give_up(dir.path(), memory).unwrap();
        clean_up(dir.path()).unwrap();
        let names = fs::read_dir(dir.path()).unwrap();
        let names: Vec<_> = names.map(|it| it.unwrap().file_name()).collect();
        assert_eq!(names, ["LEFT"]);
        assert_eq!(Memory::read(dir.path()).unwrap(), memory);
        fs::write(dir.path().join("LEFT"), "kontiki-left 1\nterm 7\nvoted x\n").unwrap();
        let error = Memory::read(dir.path()).unwrap_err().to_string();
        assert!(error.contains("line 3"), "{error}");
    }

    #[test]
    fn the_later_vote_counts() {
        let vote = |term, node| HardState { term: Term::new(term), vote: Some(NodeId::new(node)) };
        let memory = Memory { vote: vote(5, 2), ..Memory::default() };
        for (found, expected) in
            [(vote(4, 1), vote(5, 2)), (vote(5, 3), vote(5, 3)), (vote(6, 1), vote(6, 1))]
        {
            let mut restored = Restored { hard_state: found, ..Restored::default() };
            memory.recall(&mut restored);
            assert_eq!(restored.hard_state, expected);
        }
    }
}
