//! A row of weight `w` counts like `w` copies of it.

use std::fs;

use kmeans::{Init, Isa, Missing, Options};

use crate::world::{World, close, fails, words};
use crate::{bits, testdata};

fn weighted(missing: Missing, column: &str) -> World {
    let mut world = World::new(missing);
    world.preprocessing.weight_column = Some(column.to_owned());
    world
}

#[test]
fn weights_give_the_result_of_repeated_rows() {
    // Integers: the two inputs have different medians, so fractions would round differently.
    let text = fs::read_to_string(testdata("digits.csv")).unwrap();
    let (mut with_weights, mut repeated) = (String::new(), String::new());
    for (at, line) in text.lines().take(150).enumerate() {
        let weight = if at < 4 { 1 } else { at % 5 };
        with_weights += &format!("{weight},{line}\n");
        repeated += &format!("{line}\n").repeat(weight);
    }
    let (found, assigned) = weighted(Missing::Refuse, "1").fit(&with_weights, 4).unwrap();
    let (expected, _) = World::new(Missing::Refuse).fit(&repeated, 4).unwrap();
    close(&found.centers, &expected.centers);
    let history = |outcome: &kmeans::Outcome| -> Vec<f64> {
        let iterations = outcome.iterations.iter().map(|it| it.inertia.unwrap());
        iterations.chain([outcome.inertia]).collect()
    };
    close(&history(&found), &history(&expected));
    assert_eq!((assigned.len(), found.counts.iter().sum()), (150, 150_u64));
}

#[test]
fn seeding_and_mini_batches_follow_the_weights_for_any_split() {
    let world = weighted(Missing::Refuse, "w");
    let far: String = (0..200).map(|at| format!("{},0\n", 1000 + at)).collect();
    let input = world.write("p.csv", format!("x,w\n{far}0,0.25\n4,0.75\n100,0.001\n"));
    let dataset = world.dataset(&input).unwrap();
    for init in [Init::Parallel, Init::PlusPlus, Init::Random, Init::First] {
        let run = |mappers, mini_batch| {
            let options = Options {
                k: 3,
                mappers,
                mini_batch,
                max_iterations: 10,
                tolerance: 0.0,
                init: init.clone(),
                ..Options::default()
            };
            let fitted = kmeans::local::fit(&dataset, &options, Isa::detect(), &mut |_| {});
            fitted.unwrap().0.centers
        };
        let mut centers = run(1, None);
        assert_eq!(bits(&centers), bits(&run(5, None)), "{init}");
        assert_eq!(bits(&run(1, Some(100))), bits(&run(5, Some(100))), "{init}");
        centers.sort_by(f64::total_cmp);
        close(&centers, &[0.0, 4.0, 100.0]);
    }
}

#[test]
fn weights_come_from_parquet_too() {
    let mut world = weighted(Missing::Refuse, "number");
    world.reading.columns = words("embedding");
    let input = testdata("lists.parquet").display().to_string();
    let (outcome, _) = world.fit_file(&input, 2).unwrap();
    close(&outcome.centers[..2], &[22.0 / 9.0, 31.0 / 9.0]);
}

#[test]
fn invalid_weights_are_refused() {
    let world = weighted(Missing::Refuse, "w");
    fails(world.fit("x,w\n1,1\n2,-3\n", 1), "point 2 of the input has the weight -3");
    fails(world.fit("x,w\n1,0\n2,0\n", 1), "all weights are 0");
    let text = "x,w\n1,1\n2,NA\n4,2\n";
    fails(world.fit(text, 1), "line 3: field 2");
    fails(weighted(Missing::Mean, "w").fit(text, 1), "has the weight NaN");
    let (outcome, assigned) = weighted(Missing::Skip, "w").fit(text, 1).unwrap();
    assert_eq!((outcome.centers, assigned), (vec![3.0], vec![0, -1, 0]));
}
