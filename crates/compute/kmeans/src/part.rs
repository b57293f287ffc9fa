//! One partition of the points and all operations on it: a mapper's work, without the RPC layer.
//!
//! Every result depends only on the points and the query. State kept between queries is a
//! cache.

use kmeans_kernels::{
    BLOCK, Centroids, Exact, Isa, Points, Scale, State, Work, add_rows, distances_squared,
    for_each_block,
};
use serde::{Deserialize, Serialize};

use crate::chance::{Draws, mix};
use crate::input::transform::Transform;
use crate::input::{self, InputError, Rows, Segment};
use crate::{SKIPPED, threads};

mod near;
mod weights;

use near::Near;
use weights::Weights;

/// A summary of a loaded part.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Facts {
    pub(crate) rows: u64,
    pub(crate) magnitude: f32,
}

/// A random sample: each row is included with this probability.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) seed: u64,
    pub(crate) round: u64,
    pub(crate) probability: f64,
}

/// Counts and scaled sums of the rows of each centroid. With sample weights, a row counts with its
/// mass.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Sums {
    pub(crate) counts: Vec<u64>,
    pub(crate) sums: Vec<i64>,
    pub(crate) work: Work,
}

impl Sums {
    pub(crate) fn zero(count: usize, dimension: usize) -> Self {
        Self { counts: vec![0; count], sums: vec![0; count * dimension], work: Work::default() }
    }

    fn total(shards: Vec<Self>, count: usize, dimension: usize) -> Self {
        let mut shards = shards.into_iter();
        let mut total = shards.next().unwrap_or_else(|| Self::zero(count, dimension));
        for sums in shards {
            total.add(&sums.counts, &sums.sums);
            total.work.add(sums.work);
        }
        total
    }

    pub(crate) fn add(&mut self, counts: &[u64], sums: &[i64]) {
        self.counts.iter_mut().zip(counts).for_each(|(to, from)| *to += from);
        self.sums.iter_mut().zip(sums).for_each(|(to, from)| *to += from);
    }
}

/// A query over the rows, usually relative to some centres.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// A uniform sample: the rows with the smallest draws.
    Smallest { seed: u64, count: usize },
    /// One row, with a probability proportional to its squared distance from the centres.
    Race { seed: u64, round: u64 },
    /// Every row with a probability of `factor` times its squared distance.
    Oversample { seed: u64, round: u64, factor: f64 },
    /// The sum of the squared distances from the nearest centres.
    Potential { largest: f64 },
    /// The total mass of the rows nearest to each centre.
    Weights,
    /// The number of those rows.
    Counts,
    /// The rows farthest from their centres.
    Farthest { count: usize },
    /// The sum of the squared distances from the assigned centres.
    Inertia { largest: f64, scale: i32 },
    /// One pseudorandom row of every `stride`, so that periodic data is represented too.
    Stratified { stride: u64 },
    /// The first rows.
    First { count: u64 },
    /// A checksum of all rows, their order and their masses.
    Digest,
    /// For each centre and column, what rounding its rows to `scale` drops, summed at the scale
    /// `fine`.
    Remainders { scale: i32, fine: i32 },
}

impl Question {
    /// Whether the query needs centres.
    pub(crate) const fn is_about_centers(self) -> bool {
        !matches!(
            self,
            Self::Smallest { .. } | Self::Stratified { .. } | Self::First { .. } | Self::Digest
        )
    }
}

/// A row selected by a query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) row: u64,
    /// Its selection key.
    pub(crate) key: f64,
    pub(crate) center: u32,
    pub(crate) mass: u64,
    pub(crate) values: Vec<f32>,
}

/// The result of a query, from one part or merged from all.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Answer {
    pub(crate) counts: Vec<u64>,
    pub(crate) total: u128,
    pub(crate) rows: Vec<Row>,
}

impl Answer {
    fn of(rows: impl Iterator<Item = Row>) -> Self {
        Self { rows: rows.collect(), ..Self::default() }
    }

    fn total(total: Exact) -> Self {
        Self { total: total.raw(), ..Self::default() }
    }

    /// Merges another part's answer.
    pub(crate) fn merge(&mut self, question: Question, other: Self) {
        if self.counts.is_empty() {
            self.counts = other.counts;
        } else {
            // Remainders are signed.
            let pairs = self.counts.iter_mut().zip(&other.counts);
            pairs.for_each(|(to, from)| *to = to.wrapping_add(*from));
        }
        self.total += other.total;
        self.rows.extend(other.rows);
        let limit = match question {
            Question::Race { .. } => 1,
            Question::Smallest { count, .. } | Question::Farthest { count } => count,
            _ => usize::MAX,
        };
        let farthest = matches!(question, Question::Farthest { .. });
        let ranked = limit < usize::MAX;
        self.rows.sort_by(|a, b| {
            let keys = if farthest { b.key.total_cmp(&a.key) } else { a.key.total_cmp(&b.key) };
            let keys = if ranked { keys } else { std::cmp::Ordering::Equal };
            keys.then(a.row.cmp(&b.row))
        });
        self.rows.truncate(limit);
    }
}

/// Points that one thread works on.
#[derive(Debug)]
struct Shard {
    points: Points,
    /// For each skipped row, the number of points before it.
    skipped: Vec<usize>,
    /// The number of the part's rows in earlier shards.
    before: u64,
    state: State,
    near: Near,
    weights: Weights,
}

/// The points of one mapper.
#[derive(Debug)]
pub(crate) struct Part {
    shards: Vec<Shard>,
    isa: Isa,
    dimension: usize,
    /// The rows of the parts before this one.
    pub(crate) first_row: u64,
}

impl Part {
    /// Reads a part with some threads.
    pub(crate) fn read(
        segments: &[Segment],
        transform: &Transform,
        threads: usize,
        isa: Isa,
    ) -> Result<Self, InputError> {
        let dimension = transform.dimension();
        let shares = input::share(segments, threads.max(1));
        let points = threads::map(&shares, |share| input::read(share, transform));
        let mut before = 0;
        let mut shards = Vec::with_capacity(points.len());
        for rows in points {
            let Rows { points, skipped, masses } = rows?;
            let rows = points.rows() as u64;
            shards.push(Shard {
                points,
                skipped,
                before,
                state: State::default(),
                near: Near::default(),
                weights: Weights::new(masses, transform.weighting().unit),
            });
            before += rows;
        }
        Ok(Self { shards, isa, dimension, first_row: 0 })
    }

    pub(crate) fn facts(&self) -> Facts {
        let magnitudes = self.shards.iter().map(|shard| shard.points.magnitude());
        Facts {
            rows: self.shards.iter().map(|shard| shard.points.rows() as u64).sum(),
            magnitude: magnitudes.fold(0.0, f32::max),
        }
    }

    /// Assigns every row and adds up the rows of each centre.
    pub(crate) fn step(&mut self, centers: &[f64], scale: Scale) -> Sums {
        let (isa, dimension) = (self.isa, self.dimension);
        let rows = self.shards.iter().map(|shard| shard.points.rows()).sum();
        let centroids = Centroids::new(dimension, centers).with_distances_for(rows);
        let count = centroids.count();
        let sums = self.each(|shard, _| {
            let Shard { points, state, weights, .. } = shard;
            let work = state.step(isa, points, &centroids, scale);
            let (counts, sums) = if weights.is_uniform() {
                (state.counts().to_vec(), state.sums().to_vec())
            } else {
                let weighted = weights.sums(points, state.assigned(), count, scale);
                (weighted.counts.clone(), weighted.sums.clone())
            };
            Sums { counts, sums, work }
        });
        Sums::total(sums, count, dimension)
    }

    /// As `step`, for a sample of the rows and without updating the state.
    pub(crate) fn sample(&mut self, centers: &[f64], scale: Scale, sample: Sample) -> Sums {
        let (isa, dimension) = (self.isa, self.dimension);
        let centroids = Centroids::new(dimension, centers);
        let sums = self.each(|shard, first| {
            let mut sums = Sums::zero(centroids.count(), dimension);
            let draws = Draws::new(sample.seed, sample.round, first);
            let is_taken = |&row: &u32| draws.unit(row as usize) < sample.probability;
            let rows = shard.points.ids().filter(is_taken);
            for_each_block(isa, &shard.points, rows, &centroids, |rows, block| {
                let pairs = rows.iter().copied().zip(block.indexes().iter().copied());
                if shard.weights.is_uniform() {
                    add_rows(&shard.points, pairs, scale, &mut sums.sums, &mut sums.counts);
                } else {
                    for (row, center) in pairs {
                        shard.weights.add(
                            &shard.points,
                            (row as usize, center),
                            1,
                            scale,
                            &mut sums,
                        );
                    }
                }
                sums.work.visited += rows.len() as u64;
                sums.work.evaluated += rows.len() as u64 * centroids.count() as u64;
            });
            sums
        });
        Sums::total(sums, centroids.count(), dimension)
    }

    /// The centroid of every row, in order; [`SKIPPED`] for the rows that were left out.
    pub(crate) fn assign(&mut self, centers: &[f64], scale: Scale) -> Vec<u32> {
        self.step(centers, scale);
        let mut all = Vec::new();
        for shard in &self.shards {
            let assigned = shard.state.assigned();
            let mut done = 0;
            for &before in &shard.skipped {
                all.extend_from_slice(&assigned[done..before]);
                all.push(SKIPPED);
                done = before;
            }
            all.extend_from_slice(&assigned[done..]);
        }
        all
    }

    /// Rows as they were read, for the original's files.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&[f32], u32)> {
        self.shards.iter().flat_map(|shard| {
            let assigned = shard.state.assigned().iter().enumerate();
            assigned.map(|(row, &center)| (shard.points.row(row), center))
        })
    }

    /// Answers a question.
    pub(crate) fn ask(&mut self, question: Question, centers: &[f64]) -> Answer {
        let (isa, dimension) = (self.isa, self.dimension);
        let answers = self.each(|shard, first| {
            let Shard { points, state, near, weights, .. } = shard;
            let view = View { points, weights, first };
            let draw = |seed, round| Draws::new(seed, round, first);
            // Every job asks for this, and only seeding needs the cache's 12 bytes for each row.
            if let Question::Potential { largest } = question
                && centers.len() == dimension
                && centers.iter().all(|&value| value == 0.0)
            {
                let zeros = (0..points.rows()).step_by(BLOCK);
                let zeros = zeros.map(|first| &[0; BLOCK][..BLOCK.min(points.rows() - first)]);
                return view.inertia(isa, centers, zeros, largest);
            }
            if let Question::Potential { largest } = question
                && let Some(center) = near.trial(centers, dimension)
            {
                let mut total = Exact::new(largest);
                near.add_trial(isa, view, center, &mut total);
                return Answer::total(total);
            }
            if let Question::Inertia { scale, .. } | Question::Remainders { scale, .. } = question {
                let centroids = Centroids::new(dimension, centers);
                let centroids = centroids.with_distances_for(points.rows());
                state.step(isa, points, &centroids, Scale::from_exponent(scale));
            } else if question.is_about_centers() {
                near.update(isa, points, centers, dimension);
            }
            match question {
                Question::Smallest { seed, count } => view.smallest(seed, count),
                Question::Race { seed, round } => near.race(view, draw(seed, round)),
                Question::Oversample { seed, round, factor } => {
                    near.oversample(view, draw(seed, round), factor)
                }
                Question::Potential { largest } => {
                    let mut total = Exact::new(largest);
                    view.add_squares(isa, 0, near.squares(), &mut total);
                    Answer::total(total)
                }
                Question::Weights => {
                    near.totals(centers.len() / dimension, |row| weights.mass(row))
                }
                Question::Counts => near.totals(centers.len() / dimension, |_| 1),
                Question::Farthest { count } => near.farthest(view, count),
                Question::Inertia { largest, .. } => {
                    view.inertia(isa, centers, state.assigned().chunks(BLOCK), largest)
                }
                Question::Remainders { scale, fine } => {
                    let scales = [scale, fine].map(Scale::from_exponent);
                    view.remainders(state.assigned(), centers.len(), scales)
                }
                Question::Digest => view.digest(),
                Question::Stratified { stride } => view.stratified(stride),
                Question::First { count } => view.first(count),
            }
        });
        let mut merged = Answer::default();
        for answer in answers {
            merged.merge(question, answer);
        }
        merged
    }

    /// Runs on every shard, each on its own thread; `work` gets the shard's first row number.
    fn each<T: Send>(&mut self, work: impl Fn(&mut Shard, u64) -> T + Sync) -> Vec<T> {
        threads::map(&mut self.shards, |shard| {
            let first = self.first_row + shard.before;
            work(shard, first)
        })
    }
}

/// The points of a shard with their weights.
#[derive(Clone, Copy)]
struct View<'a> {
    points: &'a Points,
    weights: &'a Weights,
    /// The number of the first row in the whole input.
    first: u64,
}

impl View<'_> {
    fn row(self, row: usize, key: f64, center: u32) -> Row {
        Row {
            row: self.first + row as u64,
            key,
            center,
            mass: self.weights.mass(row),
            values: self.points.row(row).to_vec(),
        }
    }

    /// A sample without replacement, in proportion to the weights: the rows with the smallest keys.
    fn smallest(self, seed: u64, count: usize) -> Answer {
        let weight = |row| (!self.weights.is_uniform()).then(|| self.weights.share(row));
        let sample =
            Draws::new(seed, 0, self.first).sample((0..self.points.rows()).map(weight), count);
        Answer::of(sample.map(|(key, row)| self.row(row, key, 0)))
    }

    /// Its rows among those that are drawn, one from each block of `stride`.
    fn stratified(self, stride: u64) -> Answer {
        let (stride, end) = (stride.max(1), self.first + self.points.rows() as u64);
        let blocks = self.first / stride..end.div_ceil(stride);
        let drawn = blocks.map(|it| it * stride + crate::chance::bits(0, 1, it) % stride);
        let own = drawn.filter(|row| (self.first..end).contains(row));
        let rows = own.filter_map(|row| usize::try_from(row - self.first).ok());
        Answer::of(rows.map(|row| self.row(row, 0.0, 0)))
    }

    /// The rows whose number is below `count`.
    fn first(self, count: u64) -> Answer {
        let rows = (0..self.points.rows()).take_while(|&row| self.first + (row as u64) < count);
        Answer::of(rows.map(|row| self.row(row, 0.0, 0)))
    }

    fn digest(self) -> Answer {
        let (rows, columns) = (Draws::new(0, 0, self.first), Draws::new(0, 1, 0));
        let factors = (0..self.points.dimension()).map(|at| columns.bits(at) >> 32 | 1);
        let factors = Vec::from_iter(factors);
        let of_row = |row| {
            let terms = self.points.row(row).iter().zip(&factors);
            let terms = terms.map(|(value, factor)| u64::from(value.to_bits()) * factor);
            let sum = terms.fold(self.weights.mass(row), u64::wrapping_add);
            u128::from(mix(sum ^ rows.bits(row)))
        };
        Answer { total: (0..self.points.rows()).map(of_row).sum(), ..Answer::default() }
    }

    fn remainders(self, assigned: &[u32], len: usize, [scale, fine]: [Scale; 2]) -> Answer {
        let mut counts = vec![0_u64; len];
        for (row, &center) in assigned.iter().enumerate() {
            let share = self.weights.share(row);
            let sums = &mut counts[center as usize * self.points.dimension()..];
            for (sum, &value) in sums.iter_mut().zip(self.points.row(row)) {
                let rest = f64::from(value) * share - scale.mean(scale.weighted(value, share), 1);
                #[expect(clippy::cast_possible_truncation, reason = "a coordinate's precision")]
                let rest = fine.fixed(rest as f32);
                *sum = sum.wrapping_add_signed(rest);
            }
        }
        Answer { counts, ..Answer::default() }
    }

    /// The weighted sum of squared distances from the assigned centres; none exceeds `largest`.
    fn inertia<'a>(
        self,
        isa: Isa,
        centers: &[f64],
        blocks: impl Iterator<Item = &'a [u32]>,
        largest: f64,
    ) -> Answer {
        let (mut total, mut squares) = (Exact::new(largest), [0.0; BLOCK]);
        for (block, assigned) in blocks.enumerate() {
            let (first, squares) = (block * BLOCK, &mut squares[..assigned.len()]);
            distances_squared(isa, self.points, first, centers, assigned, squares);
            self.add_squares(isa, first, squares, &mut total);
        }
        Answer::total(total)
    }

    /// Adds the weighted squared distances of the rows from `first` on.
    fn add_squares(self, isa: Isa, first: usize, squares: &[f64], total: &mut Exact) {
        if self.weights.is_uniform() {
            return total.add_all(isa, squares);
        }
        for (row, square) in (first..).zip(squares) {
            total.add(self.weights.share(row) * square);
        }
    }
}
