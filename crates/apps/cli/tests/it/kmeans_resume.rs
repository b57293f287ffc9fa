//! A k-means master that is killed resumes from its checkpoint, with the same result.

use rustix::process::Signal;

use crate::cluster::wait_until;
use crate::workdir::Workdir;

/// Points without structure, which take many iterations.
pub(crate) fn points() -> String {
    let mut prng = stdx::Prng::from_seed(1);
    (0..300).map(|_| format!("{},{}\n", prng.next_u64() % 1000, prng.next_u64() % 1000)).collect()
}

/// Starts a job whose iterations are slow, and kills it once its checkpoint has this text.
fn kill_midway(work: &Workdir, run: &str, progress: &str) {
    let mut master = work.start(&format!("{run} --output out --delay-ms 60"), "log");
    wait_until("a checkpoint", || work.read("out/.checkpoint.json").contains(progress));
    master.signal(Signal::KILL);
    assert_eq!(master.wait(), None, "it was still running");
}

#[test]
fn a_killed_master_resumes_exactly() {
    // The first is killed after a finished run, which the checkpoint must keep as the best so far.
    let restarts = ("--max-iterations 3 --n-init 30", r#""best":["#);
    for (more, progress) in [restarts, ("--max-iterations 100 --mini-batch 50", "run")] {
        let work = Workdir::new();
        work.write("points.csv", &points());
        let run = format!("kmeans run --input points.csv -k 9 --init random {more}");
        work.succeeds(&format!("{run} --mappers 1 --output whole"));
        kill_midway(&work, &format!("{run} --mappers 1"), progress);
        let text = work.succeeds(&format!("{run} --mappers 2 --output out"));
        assert!(text.contains("resumed from a checkpoint after iteration"), "{text}");
        assert_eq!(work.list("out"), work.list("whole"));
        for name in ["centroids.csv", "assignments.csv", "convergence.svg"] {
            assert_eq!(work.read(&format!("out/{name}")), work.read(&format!("whole/{name}")));
        }
    }
}

#[test]
fn the_checkpoint_of_another_job_is_ignored() {
    let work = Workdir::new();
    work.write("points.csv", &points());
    let run = "kmeans run --input points.csv -k 9 --mappers 1 --mini-batch 50 --max-iterations 100";
    kill_midway(&work, run, "run");
    let checkpoint = work.read("out/.checkpoint.json");
    for (saved, more, input) in [
        (&checkpoint[..], "--seed 1", points()),
        (&checkpoint[..], "", points().replacen(',', "1,", 1)),
        (&checkpoint[..50], "", points()),
    ] {
        work.write("out/.checkpoint.json", saved);
        work.write("points.csv", &input);
        let text = work.succeeds(&format!("{run} --output out {more}"));
        assert!(text.contains("ignoring a checkpoint") && !text.contains("resumed"), "{text}");
    }
}
