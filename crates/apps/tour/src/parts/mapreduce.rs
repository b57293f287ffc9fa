//! A worker is killed during a word count, and its map output is lost with it. The counts must
//! equal those of a sequential count.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use cli_base::counted::counted;
use cli_base::process::READY;
use serde::Deserialize;
use serde::de::IgnoredAny;
use stdx::Prng;

use crate::parts::Tour;
use crate::process::Process;
use crate::shell::Shell;
use crate::wait::poll;

const LINES: u64 = 10_000;
const WORDS_PER_LINE: u64 = 10;
const REDUCE_TASKS: usize = 2;
const SYLLABLES: [&str; 12] =
    ["ka", "ko", "ki", "ta", "to", "ti", "ra", "ro", "ri", "na", "no", "ni"];

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let mut text = generate();
    let expected = count_sequentially(&text);
    if plants_fault {
        text.push_str("stowaway\n");
        report.planted("added a word to the input after the sequential count.");
    }
    shell.write("words.txt", &text)?;
    let mut coordinator = shell.start("mr coordinator --listen 127.0.0.1:0")?;
    let endpoint = format!("--endpoint {}", coordinator.wait_for(&format!("{READY} ")).await?);
    let victim = start_worker(shell, &endpoint, "one").await?;
    let survivor = start_worker(shell, &endpoint, "two").await?;

    // The job would end within milliseconds. It cannot while a paused worker holds a task.
    shell.pause(&survivor)?;
    let submit = format!(
        "mr submit wordcount --input words.txt --output counts --split-size 64KiB \
         --reduces {REDUCE_TASKS} --no-backups --detach {endpoint}"
    );
    let query = format!("mr status {} --json {endpoint}", shell.run(&submit).await?.trim());
    let words = counted(LINES * WORDS_PER_LINE, "word");
    report.step(format!("2 workers count {words}. One is paused, so that the job cannot end yet."));
    let maps = poll(async || {
        let maps = status(shell, &query).await?.view.map(|view| view.maps);
        Ok(maps.filter(|maps| maps.done * 2 >= maps.total && maps.done > 0))
    });
    let Tasks { done, total } = maps.await?.context("the map tasks do not finish")?;
    ensure!(done < total, "the paused worker held no task");
    shell.kill(victim);
    shell.resume(&survivor)?;
    report.step(format!("Killed the other, which held the output of {done} of {total} map tasks."));

    let ended = poll(async || {
        let job = status(shell, &query).await?.summary;
        Ok(matches!(job.state, State::Ended(_)).then_some(job))
    });
    if let Some(error) = ended.await?.context("the job does not end")?.error {
        bail!("the job failed: {error}");
    }
    let found = read_counts(shell)?;
    let verdict = if found == expected { "equal" } else { "differ from" };
    let words = counted(found.len() as u64, "distinct word");
    report.check(found == expected, format!("the counts of {words} {verdict} a sequential count"));
    Ok(())
}

/// The used fields of `kontiki mr status --json`.
#[derive(Debug, Deserialize)]
struct Status {
    summary: Summary,
    view: Option<View>,
}

#[derive(Debug, Deserialize)]
struct Summary {
    state: State,
    error: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Queued,
    Running,
    Ended(IgnoredAny),
}

#[derive(Debug, Deserialize)]
struct View {
    maps: Tasks,
}

#[derive(Debug, Deserialize)]
struct Tasks {
    done: u64,
    total: u64,
}

async fn status(shell: &Shell<'_>, query: &str) -> Result<Status> {
    serde_json::from_str(&shell.run(query).await?).context("cannot read the job's status")
}

async fn start_worker(shell: &Shell<'_>, endpoint: &str, name: &str) -> Result<Process> {
    let command = format!("mr worker --name {name} --slots 1 --log-level info {endpoint}");
    let mut worker = shell.start(&command)?;
    worker.wait_for("joined the coordinator").await?;
    Ok(worker)
}

fn generate() -> String {
    let (mut prng, mut text) = (Prng::from_seed(1), String::new());
    for number in 1..=LINES * WORDS_PER_LINE {
        for _ in 0..prng.range(1..4) {
            text.push_str(SYLLABLES[prng.index(SYLLABLES.len())]);
        }
        text.push(if number % WORDS_PER_LINE == 0 { '\n' } else { ' ' });
    }
    text
}

/// Each word with its count, in the order of the words.
fn count_sequentially(text: &str) -> Vec<(String, u64)> {
    let mut counts = BTreeMap::new();
    for word in text.split_whitespace() {
        *counts.entry(word).or_insert(0) += 1;
    }
    counts.into_iter().map(|(word, count)| (word.to_owned(), count)).collect()
}

/// The job's output in the same form. A word that two reducers have written appears twice.
fn read_counts(shell: &Shell<'_>) -> Result<Vec<(String, u64)>> {
    let mut counts = Vec::new();
    for task in 0..REDUCE_TASKS {
        for line in shell.read(&format!("counts/mr-out-{task}"))?.lines() {
            let (word, count) = line.split_once('\t').context("a line of output has no count")?;
            counts.push((word.to_owned(), count.parse()?));
        }
    }
    counts.sort();
    Ok(counts)
}
