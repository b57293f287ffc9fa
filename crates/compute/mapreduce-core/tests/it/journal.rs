//! The batching of journal records.

use mapreduce_core::{
    Action, Assignment, Config, Digest, FromWorker, Job, MapDone, Plan, Report, Tally, ToWorker,
    WorkerId,
};
use stdx::Instant;

const NOW: Instant = Instant::from_nanos(1);
const WORKER: WorkerId = WorkerId(1);

fn actions(job: &mut Job) -> Vec<Action> {
    core::iter::from_fn(|| job.poll_action()).collect()
}

/// The record count of each batch that the job writes now.
fn batches(job: &mut Job) -> Vec<usize> {
    let journal = |action| match action {
        Action::Journal { batch, .. } => Some(batch.records.len()),
        _ => None,
    };
    actions(job).into_iter().filter_map(journal).collect()
}

#[test]
fn a_batch_has_room_for_four_thousand_extents() {
    // Each commit adds a weight of eight, and ten file marks weigh one.
    for (reduces, marks, together) in [(1_992, 0, 2), (1_993, 0, 1), (1_990, 20, 2), (1_990, 30, 1)]
    {
        let config = Config { audit_permille: 0, ..Config::default() };
        let plan = Plan { maps: 4, reduces, seed: 1 };
        let mut job = Job::open(config, plan, &[], 7, NOW);
        assert_eq!(batches(&mut job), [1], "it begins");
        job.on_journaled(NOW, 0);
        let held = Vec::new();
        let epoch = job.epoch();
        job.on_message(NOW, WORKER, epoch, FromWorker::Register { slots: 4, held });
        let order = |action| match action {
            Action::Send { message: ToWorker::Assign(order), .. } => Some(order),
            _ => None,
        };
        let orders: Vec<Assignment> = actions(&mut job).into_iter().filter_map(order).collect();
        assert_eq!(orders.len(), 4);
        let tally = Tally { records: 1, bytes: 1, digest: Digest(1) };
        for order in orders {
            let done = MapDone {
                input: tally,
                marks: vec![0; marks],
                extents: vec![tally; reduces as usize],
                ..MapDone::default()
            };
            let (attempt, report) = (order.attempt, Report::Map(done));
            job.on_message(NOW, WORKER, epoch, FromWorker::Finished { attempt, report });
        }
        // The others wait while the first is in flight.
        assert_eq!(batches(&mut job), [1]);
        job.on_journaled(NOW, 1);
        assert_eq!(batches(&mut job), [together], "{reduces} {marks}");
    }
}
