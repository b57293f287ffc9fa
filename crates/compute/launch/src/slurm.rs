//! Slurm: each worker is a task of a job array, and tasks that end are submitted again.

use std::collections::BTreeSet;
use std::fs;

use stdx::ByteSize;
use tempfile::TempDir;

use crate::fleet::{Census, FAILURES_PER_WORKER_MAX, LOG_LINES, Submission};
use crate::{LaunchArgs, LaunchError, tool};

/// Replacement workers of one job, whatever ended their predecessors.
const REPLACEMENTS_MAX: u32 = 10_000;
/// Final states that are the worker's own fault.
const FAILED: [&str; 3] = ["FAILED", "OUT_OF_MEMORY", "DEADLINE"];
/// All other final states; see JOB STATE CODES in squeue(1).
const ENDED: [&str; 6] =
    ["BOOT_FAIL", "CANCELLED", "COMPLETED", "NODE_FAIL", "PREEMPTED", "TIMEOUT"];

#[derive(Debug)]
pub(crate) struct Slurm {
    name: String,
    memory: Option<ByteSize>,
    extra: Vec<String>,
    /// The clusters that `sbatch` is told to use, separated by commas.
    clusters: Option<String>,
    /// The workers' logs. It is in the current directory, which Slurm expects the nodes to share.
    logs: TempDir,
    /// The tasks that were seen in a failed state; `squeue` forgets them after a while.
    failed: BTreeSet<String>,
    replacements: u32,
}

impl Slurm {
    pub(crate) fn new(name: &str, args: &LaunchArgs) -> Result<Self, LaunchError> {
        if args.image.is_some() {
            return Err(LaunchError("--image applies only to --on kubernetes".to_owned()));
        }
        let logs =
            tempfile::Builder::new().prefix(&format!(".{name}")).rand_bytes(0).tempdir_in(".");
        Ok(Self {
            name: name.to_owned(),
            memory: args.worker_memory,
            extra: args.scheduler_args.clone(),
            clusters: (clusters(&args.scheduler_args).map(str::to_owned))
                .or_else(|| std::env::var("SBATCH_CLUSTERS").ok().filter(|it| !it.is_empty())),
            logs: logs.map_err(LaunchError::of("create a directory for the workers' logs here"))?,
            failed: BTreeSet::new(),
            replacements: 0,
        })
    }

    pub(crate) async fn submit(&self, submission: &Submission<'_>) -> Result<(), LaunchError> {
        self.add(submission, submission.workers.count).await
    }

    async fn add(&self, submission: &Submission<'_>, count: u32) -> Result<(), LaunchError> {
        let mut args = vec![
            "--nodes=1".to_owned(),
            "--ntasks=1".to_owned(),
            format!("--cpus-per-task={}", submission.workers.cpus),
            format!("--output=.{}/%A_%a.log", self.name),
            // Slurm holds a requeued job back for two minutes; a new one can start at once.
            "--no-requeue".to_owned(),
        ];
        args.extend(self.memory.map(|size| format!("--mem={}M", size.get().div_ceil(1 << 20))));
        args.extend_from_slice(&self.extra);
        // Last, so that they cannot be overridden: workers are looked up by this name.
        args.extend([format!("--job-name={}", self.name), format!("--array=1-{count}")]);
        tool::call("sbatch", &args, &script(submission)).await.map(drop)
    }

    /// Replaces the workers that have ended. `None` if the controller does not answer.
    pub(crate) async fn reconcile(
        &mut self,
        submission: &Submission<'_>,
    ) -> Result<Option<Census>, LaunchError> {
        let mut args = ["--noheader", "--all", "--array", "--states=all", "--format=%i %T %r"]
            .map(str::to_owned)
            .to_vec();
        args.push(format!("--name={}", self.name));
        args.extend(self.clusters.iter().map(|all| format!("--clusters={all}")));
        let listing = tool::call_unfiltered("squeue", &args).await;
        let Ok(listing) = listing.inspect_err(|error| tracing::warn!("{error}")) else {
            return Ok(None);
        };
        let (mut census, count) = (self.read(&listing), submission.workers.count);
        if self.failed.len() >= count.saturating_mul(FAILURES_PER_WORKER_MAX) as usize {
            return Err(self.failure());
        }
        let missing = count.saturating_sub(census.running + census.waiting);
        if missing > 0 {
            self.replacements += missing;
            if self.replacements > REPLACEMENTS_MAX {
                return Err(LaunchError(format!("more than {REPLACEMENTS_MAX} workers were lost")));
            }
            match self.add(submission, missing).await {
                Ok(()) => census.waiting += missing,
                Err(error) => tracing::warn!("cannot replace workers yet: {error}"),
            }
        }
        Ok(Some(census))
    }

    /// Counts the tasks in the output of `squeue`, and records the failed ones.
    fn read(&mut self, listing: &str) -> Census {
        let mut census = Census::default();
        // Some versions name each cluster despite `--noheader`.
        for line in listing.lines().filter(|line| !line.starts_with("CLUSTER:")) {
            let mut fields = line.trim().splitn(3, ' ');
            let (Some(task), Some(state)) = (fields.next(), fields.next()) else {
                continue;
            };
            if FAILED.contains(&state) {
                self.failed.insert(task.to_owned());
            } else if state == "RUNNING" {
                census.running += 1;
            } else if !ENDED.contains(&state) {
                census.waiting += 1;
                let reason = fields.next().filter(|reason| *reason != "None");
                census.reason = census.reason.or_else(|| reason.map(str::to_owned));
            }
        }
        census
    }

    fn failure(&self) -> LaunchError {
        let read = |task| fs::read(self.logs.path().join(format!("{task}.log"))).ok();
        let log = self.failed.iter().rev().filter_map(read).find(|log| !log.is_empty());
        let log = log.map_or_else(
            || "they left no log: can the nodes write to the current directory?".to_owned(),
            |log| {
                let log = String::from_utf8_lossy(&log);
                let lines: Vec<&str> = log.lines().collect();
                format!(
                    "one logged:\n{}",
                    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
                )
            },
        );
        LaunchError(format!("{} workers failed on Slurm; {log}", self.failed.len()))
    }

    pub(crate) async fn cancel(&self) -> Result<(), LaunchError> {
        let name = format!("--name={}", self.name);
        let Some(clusters) = &self.clusters else {
            return tool::call_unfiltered("scancel", &[name]).await.map(drop);
        };
        let mut result = Ok(());
        for cluster in clusters.split(',') {
            let args = [name.clone(), format!("--clusters={cluster}")];
            result = result.and(tool::call_unfiltered("scancel", &args).await.map(drop));
        }
        result
    }
}

/// The value of the last `--clusters`, `--cluster` or `-M` among the arguments of `sbatch`.
fn clusters(args: &[String]) -> Option<&str> {
    let value = |(at, arg): (usize, &'_ String)| match arg.as_str() {
        "--clusters" | "--cluster" | "-M" => Some((at + 1, 0)),
        _ => ["--clusters=", "--cluster=", "-M"]
            .into_iter()
            .find(|flag| arg.starts_with(flag))
            .map(|flag| (at, flag.len())),
    };
    let (at, start) = args.iter().enumerate().rev().find_map(value)?;
    Some(&args.get(at)?[start..])
}

/// The batch script. It carries the key, because Slurm shows a script only to its owner and to
/// administrators, while arguments are visible to every user.
fn script(submission: &Submission<'_>) -> String {
    let quote = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
    let mut script = "#!/bin/sh\n\
                      dir=$(mktemp -d) || exit\n\
                      trap 'rm -rf \"$dir\"' EXIT\n\
                      trap : TERM\n"
        .to_owned();
    for (name, text) in submission.files {
        script += &format!("cat >\"$dir/{name}\" <<'END'\n{}\nEND\n", text.trim_end());
    }
    let command: Vec<String> = submission.command.iter().map(quote).collect();
    script + &format!("TMPDIR=$dir {} --tls-dir \"$dir\"\n", command.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_found_in_every_spelling() {
        for line in ["-Mb", "-M b", "--cluster b", "-Ma --time=5 --clusters=b"] {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(clusters(&args), Some("b"), "{line}");
        }
        assert_eq!(clusters(&["--cluster-constraint=x".to_owned()]), None);
    }
}
