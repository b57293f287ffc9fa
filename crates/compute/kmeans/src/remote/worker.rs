//! The gRPC service of a mapper or reducer.
//!
//! All worker state is a cache: every request describes its part and how to read it, so a
//! replacement worker needs no initialization.

use std::collections::HashMap;
use std::future::Future;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kmeans_kernels::{Isa, Scale};
use kv_client::service::ServiceListener;
use launch::RequireCertificate;
use listen::Tls;
use mapreduce_data::storage::StorageError;
use stdx::Prng;
use tokio_stream::Stream;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

use crate::input::transform::Transform;
use crate::input::{InputError, Segment};
use crate::limits::{
    ASSIGNMENTS_PER_MESSAGE, DIMENSION_MAX, MESSAGE_BYTES_MAX, PARTS_MAX, READS_MAX,
};
use crate::part::{Part, Question, Sample, Sums};
use crate::remote::journal::coordinates;
use crate::remote::proto::worker_server::{Worker, WorkerServer};
use crate::remote::{codec, proto, segment};

mod reduce;

/// Worker configuration.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// The listen address; port 0 picks a free one.
    pub listen: SocketAddr,
    /// Access control and TLS.
    pub listener: ServiceListener,
    /// TLS for connections to other workers.
    pub tls: Option<Tls>,
    /// Threads for a part.
    pub threads: usize,
    /// The instruction set.
    pub isa: Isa,
    /// For tests: the probability that a map or reduce task that is done is reported as failed.
    pub fail_probability: f64,
    /// For tests: how long a map or reduce task is held back before its answer.
    pub delay: Duration,
    /// For tests: the process aborts at this fetch of sums.
    pub die_at_fetch: Option<u32>,
}

/// Serves until `shutdown`; `ready` receives the address.
///
/// # Errors
///
/// If the address cannot be bound, which the error's source explains, or the server fails.
pub async fn serve(
    config: WorkerConfig,
    ready: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> std::io::Result<()> {
    let listener = config.listener.clone();
    let guard = RequireCertificate::new(&listener);
    let arrivals = listener.open(&config.listen.to_string());
    let arrivals = arrivals.map_err(std::io::Error::other)?;
    let local = arrivals.local_addr();
    ready(local);
    let seed = u64::from(std::process::id()) << 32 | u64::from(local.port());
    let service = Service {
        state: Arc::new(State {
            config,
            parts: Mutex::default(),
            outputs: Mutex::default(),
            peers: tokio::sync::Mutex::default(),
            chance: Mutex::new(Prng::from_seed(seed)),
            fetches: AtomicU32::new(0),
        }),
    };
    let server = WorkerServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let settings = tonic::transport::Server::builder()
        .initial_stream_window_size(super::WINDOW_BYTES)
        .initial_connection_window_size(super::WINDOW_BYTES);
    let routes = Routes::new(InterceptedService::new(server, guard));
    let serve = |stop| listen::grpc::serve(settings, &listener, routes, arrivals, stop);
    listen::serve_until(shutdown, serve).await.map_err(std::io::Error::other)
}

/// A run id and a part number.
type Key = (u64, u32);

struct Service {
    state: Arc<State>,
}

struct State {
    config: WorkerConfig,
    /// Parts by run and number; `None` until it is read.
    parts: Mutex<HashMap<Key, Arc<Mutex<Option<Part>>>>>,
    /// The last step's sums of each part.
    outputs: Mutex<HashMap<Key, (u64, Arc<Sums>)>>,
    peers: tokio::sync::Mutex<HashMap<String, super::Client>>,
    chance: Mutex<Prng>,
    fetches: AtomicU32,
}

/// A part as a request describes it.
pub(super) struct Described {
    key: Key,
    segments: Vec<Segment>,
    transform: Transform,
    first_row: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless: a part that a panic left incomplete is rebuilt, never reused.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Decodes and validates a part's description.
pub(super) fn describe(part: Option<proto::Part>) -> Result<Described, Status> {
    let part = part.ok_or_else(|| Status::invalid_argument("the part is missing"))?;
    let dimension = part.dimension as usize;
    let fits = (1..=DIMENSION_MAX).contains(&dimension) && part.shift.len() == dimension;
    let transform = segment::transform_from_proto(&part);
    let Some(transform) = transform.filter(|_| fits && (part.part as usize) < PARTS_MAX) else {
        return Err(Status::invalid_argument("the part is invalid"));
    };
    let segments = part.segments.iter();
    let segments: Option<Vec<Segment>> =
        segments.map(|segment| segment::from_proto(segment, transform.width())).collect();
    let segments =
        segments.ok_or_else(|| Status::invalid_argument("a segment has an unknown format"))?;
    Ok(Described { key: (part.run, part.part), segments, transform, first_row: part.first_row })
}

pub(super) fn centers_of(bytes: &[u8], dimension: usize) -> Result<Vec<f64>, Status> {
    let centers = codec::to_f64(bytes)?;
    if !centers.len().is_multiple_of(dimension) || centers.iter().any(|value| !value.is_finite()) {
        return Err(Status::invalid_argument("the centroids are invalid"));
    }
    Ok(centers)
}

impl State {
    /// Runs a closure on a part on a blocking thread, loading the part first if needed.
    async fn with_part<T: Send + 'static>(
        self: &Arc<Self>,
        described: Described,
        work: impl FnOnce(&mut Part) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let slot = {
            let mut parts = lock(&self.parts);
            // One job at a time: evict the parts of other jobs, which only waste memory.
            parts.retain(|(run, _), _| *run == described.key.0);
            Arc::clone(parts.entry(described.key).or_default())
        };
        lock(&self.outputs).retain(|(run, _), _| *run == described.key.0);
        let (threads, isa) = (self.config.threads, self.config.isa);
        let task = tokio::task::spawn_blocking(move || {
            let mut slot = lock(&slot);
            let mut part = match slot.take() {
                Some(part) => part,
                None => despite_outages(|| {
                    Part::read(&described.segments, &described.transform, threads, isa)
                })
                .map_err(|error| Status::invalid_argument(stdx::error::describe(&error)))?,
            };
            part.first_row = described.first_row;
            let result = work(&mut part);
            // Put back only now: a part that panicked is read again.
            *slot = Some(part);
            Ok(result)
        });
        task.await.map_err(|error| Status::internal(format!("the task panicked: {error}")))?
    }

    /// Fault injection before a reply: sleeps, and returns whether to report a failure.
    async fn answers_failed(&self) -> bool {
        if !self.config.delay.is_zero() {
            tokio::time::sleep(self.config.delay).await;
        }
        let draw = (lock(&self.chance).next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        draw < self.config.fail_probability
    }
}

/// Repeats a read while an object store is unavailable. The store's client backs off for some
/// seconds before it reports that.
fn despite_outages<T>(mut read: impl FnMut() -> Result<T, InputError>) -> Result<T, InputError> {
    for _ in 1..READS_MAX {
        match read() {
            Err(InputError::Data(error))
                if error.of_store().is_some_and(StorageError::is_passing) =>
            {
                tracing::warn!("retrying a read: {}", stdx::error::describe(&error));
            }
            other => return other,
        }
    }
    read()
}

#[tonic::async_trait]
impl Worker for Service {
    async fn load(
        &self,
        request: Request<proto::LoadRequest>,
    ) -> Result<Response<proto::LoadReply>, Status> {
        let described = describe(request.into_inner().part)?;
        let facts = self.state.with_part(described, |part| part.facts()).await?;
        Ok(Response::new(proto::LoadReply { rows: facts.rows, magnitude: facts.magnitude }))
    }

    async fn map(
        &self,
        request: Request<proto::MapRequest>,
    ) -> Result<Response<proto::MapReply>, Status> {
        let request = request.into_inner();
        let described = describe(request.part)?;
        let key = described.key;
        let shift = described.transform.shift.clone();
        let centers = centers_of(&request.centers, shift.len())?;
        let scale = Scale::from_exponent(request.scale);
        let sample = request.sample.map(|sample| Sample {
            seed: sample.seed,
            round: sample.round,
            probability: sample.probability,
        });
        if centers.is_empty() {
            return Err(Status::invalid_argument("there are no centroids"));
        }
        let directory = request.directory.map(PathBuf::from);
        let reducers = request.reducers.max(1);
        let work = move |part: &mut Part| {
            let sums = match sample {
                None => part.step(&centers, scale),
                Some(sample) => part.sample(&centers, scale, sample),
            };
            if let Some(directory) = directory {
                write_partitions(part, &directory, key.1, reducers, &shift).map_err(|error| {
                    Status::failed_precondition(format!(
                        "cannot write {}: {error}",
                        directory.display()
                    ))
                })?;
            }
            Ok::<_, Status>(sums)
        };
        let sums = self.state.with_part(described, work).await??;
        let work = sums.work;
        lock(&self.state.outputs).insert(key, (request.step, Arc::new(sums)));
        Ok(Response::new(proto::MapReply {
            success: !self.state.answers_failed().await,
            visited: work.visited,
            evaluated: work.evaluated,
            moved: work.moved,
        }))
    }

    async fn fetch(
        &self,
        request: Request<proto::FetchRequest>,
    ) -> Result<Response<proto::FetchReply>, Status> {
        let request = request.into_inner();
        let fetch = self.state.fetches.fetch_add(1, Ordering::Relaxed) + 1;
        if self.state.config.die_at_fetch == Some(fetch) {
            std::process::abort();
        }
        let found = lock(&self.state.outputs).get(&(request.run, request.part)).cloned();
        let sums = match found {
            Some((step, sums)) if step == request.step => sums,
            _ => return Err(Status::not_found("this worker does not have these sums")),
        };
        let dimension = sums.sums.len() / sums.counts.len();
        let (partition, reducers) = (request.partition as usize, request.reducers.max(1) as usize);
        let keys = (partition..sums.counts.len()).step_by(reducers);
        let counts: Vec<u64> = keys.clone().map(|key| sums.counts[key]).collect();
        let mut rows = Vec::with_capacity(counts.len() * dimension * size_of::<i64>());
        for key in keys {
            let row = &sums.sums[key * dimension..(key + 1) * dimension];
            rows.extend_from_slice(&codec::from_i64(row));
        }
        Ok(Response::new(proto::FetchReply { counts: codec::from_u64(&counts), sums: rows.into() }))
    }

    async fn reduce(
        &self,
        request: Request<proto::ReduceRequest>,
    ) -> Result<Response<proto::ReduceReply>, Status> {
        let mut reply = reduce::reduce(&self.state, request.into_inner()).await?;
        if reply.missing.is_empty() && self.state.answers_failed().await {
            reply = proto::ReduceReply::default();
        }
        Ok(Response::new(reply))
    }

    async fn ask(
        &self,
        request: Request<proto::AskRequest>,
    ) -> Result<Response<proto::AskReply>, Status> {
        let request = request.into_inner();
        let described = describe(request.part)?;
        let centers = centers_of(&request.centers, described.transform.dimension())?;
        let question: Question = serde_json::from_str(&request.question)
            .map_err(|error| Status::invalid_argument(format!("the query is invalid: {error}")))?;
        if centers.is_empty() && question.is_about_centers() {
            return Err(Status::invalid_argument("there are no centroids"));
        }
        let ask = move |part: &mut Part| part.ask(question, &centers);
        let answer = self.state.with_part(described, ask).await?;
        let rows = answer.rows.into_iter().map(|row| proto::Row {
            row: row.row,
            key: row.key,
            center: row.center,
            mass: Some(row.mass),
            values: codec::from_f32(&row.values),
        });
        Ok(Response::new(proto::AskReply {
            counts: codec::from_u64(&answer.counts),
            total: codec::from_u128(answer.total),
            rows: rows.collect(),
        }))
    }

    type AssignStream = Pin<Box<dyn Stream<Item = Result<proto::AssignReply, Status>> + Send>>;

    async fn assign(
        &self,
        request: Request<proto::AssignRequest>,
    ) -> Result<Response<Self::AssignStream>, Status> {
        let request = request.into_inner();
        let described = describe(request.part)?;
        let centers = centers_of(&request.centers, described.transform.dimension())?;
        if centers.is_empty() {
            return Err(Status::invalid_argument("there are no centroids"));
        }
        let scale = Scale::from_exponent(request.scale);
        let assign = move |part: &mut Part| part.assign(&centers, scale);
        let assigned = self.state.with_part(described, assign).await?;
        let pieces: Vec<_> = assigned
            .chunks(ASSIGNMENTS_PER_MESSAGE)
            .map(|piece| Ok(proto::AssignReply { centers: codec::from_u32(piece) }))
            .collect();
        Ok(Response::new(Box::pin(tokio_stream::iter(pieces))))
    }

    async fn ping(
        &self,
        _: Request<proto::PingRequest>,
    ) -> Result<Response<proto::PingReply>, Status> {
        Ok(Response::new(proto::PingReply {}))
    }
}

/// The original's files of a mapper: every point with its key, one file for each reducer.
fn write_partitions(
    part: &Part,
    directory: &Path,
    number: u32,
    reducers: u32,
    shift: &[f64],
) -> std::io::Result<()> {
    let directory = directory.join("Mappers").join(format!("M{}", number + 1));
    std::fs::create_dir_all(&directory)?;
    let mut files = Vec::new();
    for partition in 1..=reducers {
        let path = directory.join(format!("partition_{partition}.txt"));
        files.push(std::io::BufWriter::new(std::fs::File::create(path)?));
    }
    for (row, center) in part.rows() {
        let point: Vec<f64> =
            row.iter().zip(shift).map(|(&x, shift)| f64::from(x) + shift).collect();
        let file = &mut files[(center % reducers) as usize];
        writeln!(file, "{center},{}", coordinates(&point))?;
    }
    files.iter_mut().try_for_each(std::io::Write::flush)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outage_makes_a_mapper_read_again() {
        let reads = |error: fn(String, String) -> StorageError| {
            let mut count = 0;
            let read = despite_outages::<()>(|| {
                count += 1;
                let error = std::io::Error::other(error(String::new(), String::new()));
                Err(InputError::io("s3://bucket/a")(error))
            });
            assert!(read.is_err());
            count
        };
        assert_eq!(reads(|location, reason| StorageError::Away { location, reason }), READS_MAX);
        assert_eq!(reads(|location, reason| StorageError::Refused { location, reason }), 1);
    }
}
