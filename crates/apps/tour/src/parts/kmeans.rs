//! A mapper is killed during k-means. The result must equal that of an undisturbed run with one
//! mapper, byte for byte.

use anyhow::{Result, ensure};
use cli_base::counted::counted;
use stdx::Prng;

use crate::parts::Tour;
use crate::process::Process;
use crate::shell::Shell;

const POINTS: u64 = 2_000;
const COORDINATES: usize = 4;

/// The master prints every centroid after every iteration. With this many clusters and restarts
/// that overfills its pipe, so the job cannot end before the tour has killed the mapper.
const CLUSTERS: u64 = 64;
const RESTARTS: u64 = 3;

pub(super) async fn run(Tour { shell, report, plants_fault }: Tour<'_>) -> Result<()> {
    let job = format!(
        "kmeans run --input points.csv --k {CLUSTERS} --init random --n-init {RESTARTS} --tolerance 0"
    );
    let mut prng = Prng::from_seed(1);
    let points: String = (0..POINTS).map(|_| point(&mut prng)).collect();
    shell.write("points.csv", &points)?;
    shell.run(&format!("{job} --mappers 1 --output undisturbed")).await?;
    if plants_fault {
        shell.write("points.csv", &(points + &point(&mut prng)))?;
        report.planted("added a point to the input after the undisturbed run.");
    }

    let (victim, first) = start_worker(shell).await?;
    let (_mapper, second) = start_worker(shell).await?;
    let (_reducer, third) = start_worker(shell).await?;
    let mut master = shell.start(&format!(
        "{job} --mapper-at {first},{second} --reducer-at {third} --compat-dir trace --output disturbed"
    ))?;
    let points = counted(POINTS, "point");
    report.step(format!("2 mappers and a reducer group {points} into {CLUSTERS} clusters."));
    master.wait_for("iteration 2:").await?;
    shell.kill(victim);
    let lines = master.finish().await?;
    let was_noticed = lines.iter().any(|line| line.contains("lost a worker"));
    ensure!(was_noticed, "the job ended before its mapper was killed");
    report.step("Killed a mapper after the second iteration. The other took over its points.");

    let mut is_equal = true;
    for file in ["centroids.csv", "assignments.csv"] {
        let expected = shell.read(&format!("undisturbed/{file}"))?;
        is_equal &= shell.read(&format!("disturbed/{file}"))? == expected;
    }
    let verdict = if is_equal { "equal" } else { "differ from" };
    report.check(
        is_equal,
        format!("centroids and assignments {verdict} those of an undisturbed run"),
    );
    Ok(())
}

/// Returns the worker and its address.
async fn start_worker(shell: &Shell<'_>) -> Result<(Process, String)> {
    let mut worker = shell.start("kmeans worker")?;
    let address = worker.wait_for("listening on").await?;
    Ok((worker, address))
}

/// A line of CSV. Uniform points have no clusters of their own, so they take many iterations.
fn point(prng: &mut Prng) -> String {
    let coordinates = [(); COORDINATES].map(|()| prng.below(1_000).to_string());
    coordinates.join(",") + "\n"
}
