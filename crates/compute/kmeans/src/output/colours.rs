//! Cluster colours. Only about ten are distinguishable, so ten are reused, never for neighbours.

/// Distinct colours, also for most forms of colour blindness.
const PALETTE: [&str; 10] = [
    "#1f77b4", "#ff7f0e", "#2ca02c", "#d62728", "#9467bd", "#8c564b", "#e377c2", "#17becf",
    "#bcbd22", "#7f7f7f",
];

/// The colour of a single series.
pub(super) const FIRST: &str = PALETTE[0];

/// A colour for each cluster, given where their centroids are in the picture.
pub(super) fn choose(centers: &[[f64; 2]]) -> Vec<&'static str> {
    let mut chosen: Vec<usize> = Vec::with_capacity(centers.len());
    for center in centers {
        // For each colour, the squared distance to the nearest centroid that has it.
        let mut room = [f64::INFINITY; PALETTE.len()];
        for (other, &colour) in centers.iter().zip(&chosen) {
            let square = (center[0] - other[0]).powi(2) + (center[1] - other[1]).powi(2);
            if square < room[colour] {
                room[colour] = square;
            }
        }
        // Ties go to the first colour, so unused colours are taken in order.
        let best = (0..PALETTE.len())
            .fold(0, |best, colour| if room[colour] > room[best] { colour } else { best });
        chosen.push(best);
    }
    chosen.into_iter().map(|colour| PALETTE[colour]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_have_different_colours() {
        let grid: Vec<[f64; 2]> =
            (0..64).map(|at| [f64::from(at % 8), f64::from(at / 8)]).collect();
        let colours = choose(&grid);
        assert_eq!(colours[..10], PALETTE);
        for (a, at) in grid.iter().enumerate() {
            for (b, other) in grid.iter().enumerate().skip(a + 1) {
                let apart = (at[0] - other[0]).hypot(at[1] - other[1]);
                assert!(apart > 1.5 || colours[a] != colours[b], "{at:?} and {other:?}");
            }
        }
    }
}
