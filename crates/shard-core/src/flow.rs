//! Minimum-cost flow.

/// What a unit costs on its way.
pub(crate) type Cost = i128;

/// Three costs, of which any number of a later one is less than an earlier one, as far as sums stay below 2^40.
pub(crate) const RANKS: [Cost; 3] = [1 << 80, 1 << 40, 1];

#[derive(Clone, Copy, Debug)]
struct Edge {
    from: usize,
    to: usize,
    limit: i64,
    flow: i64,
    /// What the first unit costs, and how much more each further one.
    cost: Cost,
    rise: Cost,
}

impl Edge {
    fn cost_of(&self, nth: i64) -> Cost {
        self.cost + Cost::from(nth) * self.rise
    }
}

/// A graph, and what flows through it.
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

    /// Lets up to `limit` units go from one vertex to another; each costs `rise` more than the one before, which isn't less
    /// than nothing.
    pub(crate) fn edge(&mut self, ends: [usize; 2], limit: i64, cost: Cost, rise: Cost) -> usize {
        let [from, to] = ends;
        self.edges.push(Edge {
            from,
            to,
            limit,
            flow: 0,
            cost,
            rise,
        });
        self.edges.len() - 1
    }

    /// Whether anything goes along an edge.
    pub(crate) fn carries(&self, edge: usize) -> bool {
        self.edges[edge].flow > 0
    }

    /// Sends as much as possible, one unit after the other, each the cheapest way that is left. Who went before may have to go
    /// another way: no flow of as many units is cheaper then.
    pub(crate) fn fill(&mut self, source: usize, sink: usize) {
        while let Some(way) = self.cheapest(source, sink) {
            for (edge, units) in way {
                self.edges[edge].flow += units;
            }
        }
    }

    /// The edges of a way, and what is added to each.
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
