//! Minimum-cost flow.

use core::mem;
use std::collections::{BTreeSet, VecDeque};

/// An edge, and the change of its flow: 1 along it, or -1 against it.
type Arc = (usize, i64);

/// The cost of one unit of flow.
pub(crate) type Cost = i128;

/// Three lexicographic ranks: any multiple of a later one is less than an earlier one, as long as
/// sums stay below 2^40.
pub(crate) const RANKS: [Cost; 3] = [1 << 80, 1 << 40, 1];

#[derive(Clone, Copy, Debug)]
struct Edge {
    from: usize,
    to: usize,
    limit: i64,
    flow: i64,
    /// The cost of the first unit, and the increase for each further one.
    cost: Cost,
    rise: Cost,
}

impl Edge {
    fn cost_of(&self, nth: i64) -> Cost {
        self.cost + Cost::from(nth) * self.rise
    }
}

/// A flow network.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    vertices: usize,
    edges: Vec<Edge>,
}

impl Flow {
    pub(crate) fn vertex(&mut self) -> usize {
        self.vertices += 1;
        self.vertices - 1
    }

    /// Adds an edge with capacity `limit`. Each unit costs `rise`, which is not negative, more than
    /// the previous one.
    pub(crate) fn edge(&mut self, ends: [usize; 2], limit: i64, cost: Cost, rise: Cost) -> usize {
        let [from, to] = ends;
        self.edges.push(Edge { from, to, limit, flow: 0, cost, rise });
        self.edges.len() - 1
    }

    /// Whether an edge carries any flow.
    pub(crate) fn carries(&self, edge: usize) -> bool {
        self.edges[edge].flow > 0
    }

    /// Finds a maximum flow of minimum cost by successive shortest paths.
    ///
    /// Costs take few distinct values, so many paths are equally cheap. Each round computes the
    /// distances once, and then uses all paths of that length that a depth-first search finds.
    pub(crate) fn fill(&mut self, source: usize, sink: usize) {
        let mut arcs = vec![Vec::new(); self.vertices];
        for (at, edge) in self.edges.iter().enumerate() {
            arcs[edge.from].push((at, 1));
            arcs[edge.to].push((at, -1));
        }
        loop {
            let distances = self.distances(source, &arcs);
            if distances[sink].is_none() {
                return;
            }
            let mut tried = vec![0; self.vertices];
            while let Some(path) = self.shortest_path([source, sink], &arcs, &distances, &mut tried)
            {
                for (edge, units) in path {
                    self.edges[edge].flow += units;
                }
            }
        }
    }

    /// Where one more unit along an arc leads, and its cost; `None` if the arc has no room.
    fn step(&self, (edge, units): Arc) -> Option<(usize, Cost)> {
        let edge = &self.edges[edge];
        match units > 0 {
            true => (edge.flow < edge.limit).then(|| (edge.to, edge.cost_of(edge.flow))),
            false => (edge.flow > 0).then(|| (edge.from, -edge.cost_of(edge.flow - 1))),
        }
    }

    /// The cost of the cheapest path to each vertex, by Bellman-Ford with a queue.
    fn distances(&self, source: usize, arcs: &[Vec<Arc>]) -> Vec<Option<Cost>> {
        let (mut distances, mut is_queued) =
            (vec![None; self.vertices], vec![false; self.vertices]);
        let mut queue = VecDeque::from([source]);
        distances[source] = Some(Cost::default());
        while let Some(from) = queue.pop_front() {
            is_queued[from] = false;
            let before = distances[from].unwrap_or_default();
            for (to, cost) in arcs[from].iter().filter_map(|arc| self.step(*arc)) {
                if distances[to].is_none_or(|known| before + cost < known) {
                    distances[to] = Some(before + cost);
                    if !mem::replace(&mut is_queued[to], true) {
                        queue.push_back(to);
                    }
                }
            }
        }
        distances
    }

    /// A path whose every arc costs the difference of its ends' distances, found from the sink
    /// backwards. `tried` counts the arcs of each vertex that have led nowhere in this round.
    fn shortest_path(
        &self,
        [source, sink]: [usize; 2],
        arcs: &[Vec<Arc>],
        distances: &[Option<Cost>],
        tried: &mut [usize],
    ) -> Option<Vec<Arc>> {
        let (mut path, mut visited) = (vec![sink], BTreeSet::from([sink]));
        let into = |to: usize, nth: usize| arcs[to].get(nth).map(|(edge, units)| (*edge, -units));
        while let Some(&to) = path.last().filter(|it| **it != source) {
            let Some(arc) = into(to, tried[to]) else {
                path.pop();
                continue;
            };
            let edge = &self.edges[arc.0];
            let from = if arc.1 > 0 { edge.from } else { edge.to };
            let reached = distances[from].zip(self.step(arc)).map(|(before, it)| before + it.1);
            match reached == distances[to] && visited.insert(from) {
                true => path.push(from),
                false => tried[to] += 1,
            }
        }
        path.pop()?;
        path.into_iter().map(|to| into(to, tried[to])).collect()
    }
}
