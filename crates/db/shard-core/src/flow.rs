//! Minimum-cost flow.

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

    /// Finds a maximum flow of minimum cost by successive shortest paths, one unit at a time.
    pub(crate) fn fill(&mut self, source: usize, sink: usize) {
        while let Some(way) = self.cheapest(source, sink) {
            for (edge, units) in way {
                self.edges[edge].flow += units;
            }
        }
    }

    /// The edges of the cheapest augmenting path, and the change of flow on each.
    fn cheapest(&self, source: usize, sink: usize) -> Option<Vec<(usize, i64)>> {
        let mut reached: Vec<Option<(Cost, usize, i64)>> = vec![None; self.vertices];
        reached[source] = Some((Cost::default(), 0, 0));
        let mut is_better = true;
        while is_better {
            is_better = false;
            for (at, edge) in self.edges.iter().enumerate() {
                let mut go = |from: usize, to: usize, cost: Cost, units| {
                    if let Some((before, ..)) = reached[from]
                        && reached[to].is_none_or(|(known, ..)| before + cost < known)
                    {
                        reached[to] = Some((before + cost, at, units));
                        is_better = true;
                    }
                };
                if edge.flow < edge.limit {
                    go(edge.from, edge.to, edge.cost_of(edge.flow), 1);
                }
                if edge.flow > 0 {
                    go(edge.to, edge.from, -edge.cost_of(edge.flow - 1), -1);
                }
            }
        }
        let (mut way, mut at) = (Vec::new(), sink);
        while at != source {
            let (_, edge, units) = reached[at]?;
            way.push((edge, units));
            let Edge { from, to, .. } = self.edges[edge];
            at = if units > 0 { from } else { to };
        }
        Some(way)
    }
}
