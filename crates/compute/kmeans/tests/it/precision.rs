//! Clusters that are tiny relative to the data's extent are found, or the job reports that it
//! cannot resolve them.

use kmeans::{Missing, Outcome};
use stdx::Prng;

use crate::world::{World, close};

/// `rows` points, spread round-robin around `places`.
fn around(places: &[[f64; 2]], radius: f64, rows: usize) -> Vec<[f64; 2]> {
    let mut prng = Prng::from_seed(1);
    let mut noise = || radius * (prng.below(2001) as f64 / 1000.0 - 1.0);
    let places = places.iter().cycle().take(rows);
    places.map(|[x, y]| [x + noise(), y + noise()]).collect()
}

fn fit(points: &[[f64; 2]], k: usize) -> (Outcome, Vec<i32>) {
    let text: String = points.iter().map(|[x, y]| format!("{x},{y}\n")).collect();
    World::new(Missing::Refuse).fit(&text, k).unwrap()
}

/// Checks that each location is one cluster, and that the inertia matches plain `f64` arithmetic.
#[track_caller]
fn check(points: &[[f64; 2]], k: usize) -> Outcome {
    let (outcome, assigned) = fit(points, k);
    let mut inertia = 0.0;
    for (row, [x, y]) in points.iter().enumerate() {
        assert_eq!(usize::try_from(assigned[row]).unwrap(), row % k, "row {row}");
        let center = &outcome.centers[2 * (row % k)..];
        inertia += (x - center[0]).powi(2) + (y - center[1]).powi(2);
    }
    let error = (outcome.inertia / inertia - 1.0).abs();
    assert!(error < 2e-3, "{} but {inertia}", outcome.inertia);
    outcome
}

#[test]
fn districts_one_kilometre_apart_in_two_cities() {
    let districts = |[lat, lon]: [f64; 2]| {
        [[0.0, 0.0], [0.0, 0.01], [0.01, 0.0], [0.01, 0.01]].map(|[a, b]| [lat + a, lon + b])
    };
    let places = [districts([40.7, -74.0]), districts([35.68, 139.7])].concat();
    let outcome = check(&around(&places, 0.003, 800), 8);
    assert_eq!(outcome.precision_warning(), None);
}

#[test]
fn one_sentinel_does_not_blur_the_other_points() {
    for sentinel in [9_999_999.0, 99_999_999.0, -1e12] {
        let mut points = around(&[[1.0, 1.0], [4.0, 4.0], [8.0, 1.0]], 0.5, 30);
        let (plain, mut expected) = fit(&points, 3);
        points.insert(3, [sentinel, 3.0]);
        expected.insert(3, 3);
        let (outcome, assigned) = fit(&points, 4);
        assert_eq!(assigned, expected);
        assert_eq!(outcome.counts, [10, 10, 10, 1]);
        assert!((outcome.inertia / plain.inertia - 1.0).abs() < 1e-4, "{}", outcome.inertia);
        assert_eq!(outcome.precision_warning(), None);
    }
}

#[test]
fn groups_too_far_apart_for_f32_get_a_warning() {
    let places = [[0.0, 0.0], [3.0, 0.0], [6.0, 0.0], [1e8, 0.0], [1e8 + 3.0, 0.0]];
    let warning = fit(&around(&places, 1.0, 100), 5).0.precision_warning();
    assert!(warning.unwrap().contains("rounded by up to"));
}

#[test]
fn a_small_column_keeps_its_means_beside_timestamps_in_milliseconds() {
    let row = |at: u32| {
        let (group, noise) = (f64::from(at % 2), f64::from(at % 7));
        [1.2e12 + group * 5e11 + noise * 1e8, 0.01 + group * 0.02 + noise * 1e-3, 1.0 + noise]
    };
    let rows: Vec<[f64; 3]> = (0..9_000).map(row).collect();
    let text: String =
        rows.iter().map(|[time, price, n]| format!("{time},{price},{n}\n")).collect();
    for is_weighted in [false, true] {
        let mut world = World::new(Missing::Refuse);
        match is_weighted {
            true => world.preprocessing.weight_column = Some("n".to_owned()),
            false => world.reading.drop = vec!["n".to_owned()],
        }
        let (outcome, _) = world.fit(&format!("time,price,n\n{text}"), 2).unwrap();
        for group in 0..2 {
            let own = rows.iter().skip(group).step_by(2);
            let own = own.map(|[_, price, n]| (price, if is_weighted { *n } else { 1.0 }));
            let (sum, total) = own.fold((0.0, 0.0), |all, (it, n)| (all.0 + it * n, all.1 + n));
            close(&outcome.centers[2 * group + 1..][..1], &[sum / total]);
        }
    }
}
