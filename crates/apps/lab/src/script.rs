//! A saved run: its settings, then one action on each line, after its time in seconds.
//!
//! ```text
//! system raft
//! seed 2
//! nodes 3
//! 2.5 request n1 put k1 a
//! 2.52 crash n1  # before the entry is committed
//! ```

use core::fmt;
use core::time::Duration;

use sim::scenario::parse_seed;

use crate::exercises::{EXERCISES, Exercise};
use crate::gallery::Bug;
use crate::history::{Malformed, decode, lines};
use crate::systems::{SYSTEMS, System};

pub(crate) const SCRIPT_BYTES_MAX: usize = 64 << 10;
const ACTIONS_MAX: usize = 500;
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(300);

/// How long a run continues after its last action, at least.
const AFTERMATH: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) system: &'static System,
    pub(crate) exercise: Option<&'static Exercise>,
    /// Replaces the system by that of an exhibit.
    pub(crate) bug: Option<Bug>,
    pub(crate) seed: u64,
    pub(crate) nodes: u32,
    until: Duration,
    /// In time order.
    pub(crate) actions: Vec<Action>,
}

/// The player interprets an action's words, because they name the nodes of a running system.
#[derive(Debug)]
pub(crate) struct Action {
    pub(crate) line: usize,
    pub(crate) at: Duration,
    pub(crate) words: String,
}

impl Script {
    pub(crate) const fn new(system: &'static System) -> Self {
        Self {
            system,
            exercise: None,
            bug: None,
            seed: 2,
            nodes: 3,
            until: AFTERMATH,
            actions: Vec::new(),
        }
    }

    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.len() > SCRIPT_BYTES_MAX {
            let reason = format!("a run has at most {} KiB", SCRIPT_BYTES_MAX >> 10);
            return Err(Malformed { line: 1, reason });
        }
        let text = decode(bytes)?;
        let lines = (1..).zip(lines(text.trim_start_matches('\u{feff}'))).map(|(line, text)| {
            (line, Vec::from_iter(text.split_whitespace().take_while(|it| !it.starts_with('#'))))
        });
        let mut lines = lines.filter(|(_, words)| !words.is_empty());
        let (line, words) = lines.next().unwrap_or_else(|| (1, Vec::new()));
        let mut script = Self::begin(&words).map_err(|reason| Malformed { line, reason })?;
        for (line, words) in lines {
            script.add(line, &words).map_err(|reason| Malformed { line, reason })?;
        }
        script.actions.sort_by_key(|it| it.at);
        Ok(script)
    }

    fn begin(words: &[&str]) -> Result<Self, String> {
        let unknown = |name, known: &[&str]| format!("{name:?} is none of {}", known.join(", "));
        match *words {
            ["system", name] => System::find(name)
                .map(Self::new)
                .ok_or_else(|| unknown(name, &SYSTEMS.each_ref().map(|it| it.name))),
            ["exercise", name] => {
                let exercise = EXERCISES.iter().find(|it| it.name == name);
                let names = EXERCISES.each_ref().map(|it| it.name);
                let system = exercise.ok_or_else(|| unknown(name, &names))?.system;
                Ok(Self { exercise, ..Self::begin(&["system", system])? })
            }
            ["bug", name] => {
                let names = Vec::from_iter(Bug::all().map(|it| it.exhibit.name));
                let bug = Bug::all()
                    .find(|it| it.exhibit.name == name)
                    .ok_or_else(|| unknown(name, &names))?;
                Ok(Self { bug: Some(bug), ..Self::begin(&["system", bug.system()])? })
            }
            _ => Err("a run starts with `system NAME`, `exercise NAME` or `bug NAME`".to_owned()),
        }
    }

    fn add(&mut self, line: usize, words: &[&str]) -> Result<(), String> {
        match *words {
            _ if words.iter().any(|it| it.contains(char::is_control)) => {
                return Err("it contains a control character".to_owned());
            }
            ["seed" | "nodes", _] if self.bug.is_some() => {
                return Err("the bug decides the seed and the nodes".to_owned());
            }
            ["seed", seed] => self.seed = parse_seed(seed)?,
            ["nodes", size] => {
                let size =
                    size.parse().map_err(|_| format!("{size:?} is not a number of nodes"))?;
                self.nodes = self.system.check_size(size)?;
            }
            ["until", at] => self.until = time(at)?,
            _ if self.actions.len() == ACTIONS_MAX => {
                return Err(format!("a run has at most {ACTIONS_MAX} actions"));
            }
            _ => {
                self.actions.push(Action {
                    line,
                    at: time(words[0])?,
                    words: words[1..].join(" "),
                });
            }
        }
        Ok(())
    }

    pub(crate) fn duration(&self) -> Duration {
        let last = self.actions.last().map_or(Duration::ZERO, |it| it.at);
        self.until.max(last + AFTERMATH).min(DURATION_MAX)
    }

    /// An example of each kind of request.
    pub(crate) fn requests(&self) -> &'static [&'static str] {
        self.bug.map_or_else(|| self.system.interactive().requests(), Bug::requests)
    }

    /// The lines before the actions.
    pub(crate) fn settings(&self) -> String {
        if let Some(bug) = self.bug {
            return format!("bug {}\nuntil {}\n", bug.exhibit.name, seconds(self.until));
        }
        let (kind, name) =
            self.exercise.map_or(("system", self.system.name), |it| ("exercise", it.name));
        let (seed, nodes, until) = (self.seed, self.nodes, seconds(self.until));
        format!("{kind} {name}\nseed {seed}\nnodes {nodes}\nuntil {until}\n")
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.settings())?;
        self.actions.iter().try_for_each(|action| writeln!(f, "{action}"))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", seconds(self.at), self.words)
    }
}

/// One division gives the shortest decimal; `as_secs_f64` rounds twice.
fn seconds(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e9
}

fn time(text: &str) -> Result<Duration, String> {
    let time =
        stdx::duration::seconds(text).ok().and_then(|it| Duration::try_from_secs_f64(it).ok());
    time.filter(|it| *it <= DURATION_MAX).ok_or_else(|| {
        let most = DURATION_MAX.as_secs();
        format!("{text:?} is not a time of 0 to {most} seconds, as in `1.5 crash n1`")
    })
}
