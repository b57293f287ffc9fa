//! Checkpoints: the master's state after an iteration, from which the same job resumes.
//!
//! Workers hold only caches, so this is all the state there is. Floats are stored as their bits,
//! which makes a resumed job bit-identical to one that was never interrupted.

use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mapreduce_data::Digest;
use mapreduce_data::storage::{self, Storage};
use serde::{Deserialize, Serialize};

use super::{Cluster, Iteration, Job, JobError};
use crate::options::{Init, Options};
use crate::part::Question;

const FILE: &str = ".checkpoint.json";
const VERSION: u32 = 2;
/// Iterations that are faster than a save share one, so that saving takes about 5 % of the time.
const PAUSE_PER_SAVE: u32 = 20;
/// The time before the first save, and the most work that is ever left unsaved after an iteration.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Replaces the second of these after a failed save.
const FAILURE_PAUSE_MAX: Duration = Duration::from_mins(5);

/// Where a job saves its progress: a file in its output directory or object store prefix.
#[derive(Clone, Debug)]
pub struct Checkpoint(Arc<dyn Storage>);

impl Checkpoint {
    /// The checkpoint of the job with this output. Nothing is read or written yet.
    ///
    /// # Errors
    ///
    /// If `output` is a URL of no known store.
    pub fn of(output: &str) -> Result<Self, JobError> {
        storage::open(output).map(Self).map_err(JobError::output(output))
    }

    /// Removes the checkpoint, once the results are complete.
    ///
    /// # Errors
    ///
    /// If it exists and cannot be removed.
    pub fn remove(&self) -> Result<(), JobError> {
        self.0.remove(&[FILE]).map_err(JobError::output(self.0.location()))
    }

    fn read(&self) -> io::Result<Option<Vec<u8>>> {
        let Some(mut file) = self.0.open(FILE).map_err(io::Error::other)? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }
}

/// One run: a seeding and its iterations.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Run {
    #[serde(with = "exact")]
    pub(super) centers: Vec<f64>,
    /// Known at the end.
    #[serde(with = "exact")]
    pub(super) inertia: f64,
    /// The movement below which it has converged.
    #[serde(with = "exact")]
    pub(super) threshold: f64,
    pub(super) converged: bool,
    #[serde(with = "exact")]
    pub(super) iterations: Vec<Iteration>,
    /// With mini-batches: the mass that each centroid has received so far.
    pub(super) seen: Vec<u128>,
}

/// The state of a job between iterations.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Progress {
    /// The inertia of each finished run.
    #[serde(with = "exact")]
    pub(super) inertias: Vec<f64>,
    pub(super) best: Option<(u32, Run)>,
    pub(super) iterating: Duration,
    /// The run that a checkpoint interrupted.
    #[serde(skip)]
    pub(super) current: Option<Run>,
}

impl Progress {
    /// The number of the first unfinished run, from 1.
    pub(super) fn number(&self) -> u32 {
        u32::try_from(self.inertias.len() + 1).unwrap_or(u32::MAX)
    }

    pub(super) fn position(&self) -> Option<(u32, usize)> {
        Some((self.number(), self.current.as_ref()?.iterations.len()))
    }
}

/// The file: generic, so that it is written from references.
#[derive(Deserialize, Serialize)]
struct Saved<P, R> {
    version: u32,
    /// A digest of the options and the points.
    job: String,
    progress: P,
    run: R,
}

/// Writes the checkpoints of one job.
#[derive(Debug)]
pub(super) struct Saver {
    checkpoint: Checkpoint,
    job: String,
    due: Instant,
    has_warned: bool,
}

impl Saver {
    /// Saves if that is due. A failure costs only the ability to resume, so the job continues.
    pub(super) fn offer(&mut self, progress: &Progress, run: &Run) {
        let started = Instant::now();
        if started < self.due {
            return;
        }
        let saved = Saved { version: VERSION, job: self.job.clone(), progress, run };
        let json = serde_json::to_vec(&saved).expect("a checkpoint is plain data");
        let written = self.checkpoint.0.replace(FILE, &json);
        let pause = started.elapsed() * PAUSE_PER_SAVE;
        // A store that is down takes seconds of retries to fail.
        let pause_max = if written.is_ok() { PAUSE.1 } else { FAILURE_PAUSE_MAX };
        self.due = Instant::now() + pause.min(pause_max);
        if let Err(error) = written
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(%error, "cannot write a checkpoint");
        }
    }
}

impl<C: Cluster> Job<'_, C> {
    /// Starts saving checkpoints, and returns the saved progress if it is this job's.
    pub(super) async fn resume(&mut self, checkpoint: &Checkpoint) -> Result<Progress, JobError> {
        let job = self.fingerprint().await?;
        let bytes = checkpoint.read().map_err(JobError::output(checkpoint.0.location()))?;
        let saved = bytes.as_deref().map(serde_json::from_slice::<Saved<Progress, Run>>);
        let progress = match saved {
            None => Progress::default(),
            Some(Ok(saved)) if saved.job == job && self.is_valid(&saved) => {
                Progress { current: Some(saved.run), ..saved.progress }
            }
            Some(_) => {
                tracing::warn!(
                    "ignoring a checkpoint that is damaged or is for a different input or options"
                );
                Progress::default()
            }
        };
        self.saver = Some(Saver {
            checkpoint: checkpoint.clone(),
            job,
            due: Instant::now() + PAUSE.0,
            has_warned: false,
        });
        Ok(progress)
    }

    fn is_valid(&self, saved: &Saved<Progress, Run>) -> bool {
        let k = self.options.k;
        let fits = |run: &Run| {
            run.centers.len() == k * self.dataset.dimension()
                && run.centers.iter().all(|value| value.is_finite())
                && run.seen.len() == k
        };
        saved.version == VERSION
            && saved.progress.number() <= self.options.restarts
            && fits(&saved.run)
            && saved.progress.best.iter().all(|(_, run)| fits(run))
    }

    /// Identifies the job by contents, not by file names or the number of workers.
    async fn fingerprint(&mut self) -> Result<String, JobError> {
        let points = self.cluster.ask(Question::Digest, &[]).await?.total;
        let start = match &self.options.init {
            Init::File(path) => self.seed_from_file(path)?,
            _ => Vec::new(),
        };
        let options = Options { mappers: 0, reducers: 0, ..self.options.clone() };
        let all = (options, start, self.dataset.transform(), self.facts, points);
        Ok(Digest::of(format!("{all:?}").as_bytes(), b"").to_string())
    }
}

/// Serializes floats without rounding, which `serde_json` does not promise when it reads them.
mod exact {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Iteration;

    pub(super) trait Exact {
        type Bits: Serialize + DeserializeOwned;
        fn pack(&self) -> Self::Bits;
        fn unpack(bits: Self::Bits) -> Self;
    }

    pub(super) fn serialize<T: Exact, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        value.pack().serialize(to)
    }

    pub(super) fn deserialize<'de, T: Exact, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        T::Bits::deserialize(from).map(T::unpack)
    }

    impl Exact for f64 {
        type Bits = u64;

        fn pack(&self) -> u64 {
            self.to_bits()
        }

        fn unpack(bits: u64) -> Self {
            Self::from_bits(bits)
        }
    }

    impl<T: Exact> Exact for Vec<T> {
        type Bits = Vec<T::Bits>;

        fn pack(&self) -> Self::Bits {
            self.iter().map(T::pack).collect()
        }

        fn unpack(bits: Self::Bits) -> Self {
            bits.into_iter().map(T::unpack).collect()
        }
    }

    impl Exact for Iteration {
        type Bits = (u32, Option<u64>, Vec<u32>, Vec<u32>, [u64; 4]);

        fn pack(&self) -> Self::Bits {
            let numbers =
                [self.shift.pack(), self.milliseconds.pack(), self.visited, self.evaluated];
            (
                self.iteration,
                self.inertia.map(f64::to_bits),
                self.reseeded.clone(),
                self.empty.clone(),
                numbers,
            )
        }

        fn unpack((iteration, inertia, reseeded, empty, numbers): Self::Bits) -> Self {
            let [shift, milliseconds, visited, evaluated] = numbers;
            Self {
                iteration,
                inertia: inertia.map(f64::from_bits),
                shift: f64::from_bits(shift),
                reseeded,
                empty,
                visited,
                evaluated,
                milliseconds: f64::from_bits(milliseconds),
            }
        }
    }
}
