//! The RESP frontend's traffic, clients and slow commands, for the console and `kontiki top`.

use core::sync::atomic::Ordering;
use core::time::Duration;

use kv_node::api::activity::{ClientDetails, Reporter, SlowCommand, Traffic};
use kv_node::api::diagnosis::Recorder;
use kv_node::api::visitors;

use crate::clients::Client;
use crate::commands::select_for_peer;
use crate::session::Frontend;
use crate::stats::{BUCKETS, HistogramTotals};

impl Reporter for Frontend {
    fn add_traffic(&self, traffic: &mut Traffic) {
        let totals = self.totals();
        traffic.resp_commands += totals.commands;
        (traffic.database_commands, traffic.database_errors) =
            (totals.database_commands, totals.database_errors);
        add_histogram(&totals.reads, &mut traffic.read_latency);
        add_histogram(&totals.writes, &mut traffic.write_latency);
    }

    fn clients(&self, ids: &[u64]) -> Vec<(u64, ClientDetails)> {
        let clients = ids.iter().filter_map(|id| self.clients.get(*id));
        clients.map(|it| (it.id, details(self, &it))).collect()
    }

    fn select_clients(&self, request: &[u8]) -> (u64, String) {
        select_for_peer(self, request).unwrap_or_default()
    }

    fn slow_commands(&self, count_max: usize) -> Vec<SlowCommand> {
        let records = self.timings.records.lock();
        let commands = records.slow.entries.iter().take(count_max).map(|it| SlowCommand {
            at_seconds: it.at_seconds,
            duration: Duration::from_micros(it.amount),
            arguments: it.arguments.clone(),
            peer: it.peer,
            user: it.user.clone(),
        });
        commands.collect()
    }
}

impl Frontend {
    #[inline]
    pub(crate) fn recorder(&self) -> &Recorder {
        self.handle.monitor().recorder()
    }

    /// Counts an error reply, on the thread with this index.
    #[cold]
    pub(crate) fn count_error(&self, thread: usize, client: &Client, text: &[u8]) {
        self.stats.thread(thread).errors[usize::from(client.database())].add(1);
        self.recorder().count_error(visitors::Frontend::Redis, text);
    }

    /// Counts an encoded reply if it is an error.
    #[inline]
    pub(crate) fn count_if_error(&self, thread: usize, client: &Client, reply: &[u8]) {
        if let [b'-', text @ ..] = reply {
            self.count_error(thread, client, text);
        }
    }
}

fn add_histogram(source: &HistogramTotals, target: &mut Vec<u64>) {
    target.resize(BUCKETS, 0);
    for (total, count) in target.iter_mut().zip(source.buckets) {
        *total += count;
    }
}

fn details(frontend: &Frontend, client: &Client) -> ClientDetails {
    let labels = client.labels.lock().clone();
    let user = client.caller.lock().who().map(|it| it.name.to_vec());
    let command = client.last_command.load(Ordering::Relaxed);
    let blocked = client.blocked.lock().map(|(since, timeout)| (since.elapsed(), timeout));
    ClientDetails {
        blocked: blocked.map(|(time, _)| time),
        overdue: blocked.and_then(|(time, timeout)| time.checked_sub(timeout?)),
        name: match labels.name.is_empty() {
            true => labels.library,
            false => labels.name,
        },
        user,
        database: client.database(),
        command: frontend.commands.spec(command).map(|spec| spec.name),
        idle: client.idle_time(),
    }
}
