//! Scaling and cosine distance: saved with the model and repeated by `predict`. Choosing k.

use kmeans::output::Score;
use kmeans::{Distance, Missing, Scaling};

use crate::fixture;
use crate::world::{World, close, fails};

/// Two age groups, hidden by an income that varies within both.
const CUSTOMERS: &str = "age,income <k>,one\n20,30000,1\n60,50000,1\n22,50000,1\n62,30000,1\n\
                         21,40000,1\n61,90000,1\n";

#[test]
fn scaling_gives_columns_equal_weight_and_is_saved() {
    let mut world = World::new(Missing::Refuse);
    let input = world.write("customers.csv", CUSTOMERS);
    let hint = world.dataset(&input).unwrap().scale_hint().unwrap().to_owned();
    assert!(hint.starts_with("`income <k>` varies"), "{hint}");
    let (ages, incomes) = (4.0, 2e8 + 56e8 / 3.0);
    let variances = [2404.0 / 6.0, 165e8 / 6.0 - (29e4_f64 / 6.0).powi(2)];
    for (scaling, squares) in
        [(Scaling::Standard, variances), (Scaling::MinMax, [42.0 * 42.0, 36e8])]
    {
        world.preprocessing.scaling = scaling;
        assert_eq!(world.dataset(&input).unwrap().scale_hint(), None);
        let (outcome, assigned) = world.fit_file(&input, 2).unwrap();
        assert_eq!(assigned, [0, 1, 0, 1, 0, 1]);
        close(&outcome.centers, &[21.0, 4e4, 1.0, 61.0, 17e4 / 3.0, 1.0]);
        close(&[outcome.inertia], &[ages / squares[0] + incomes / squares[1]]);
        let new = world.write("new.csv", "25,60000,1\n58,35000,1\n");
        assert_eq!(world.predict(&new).unwrap().assigned, [0, 1]);
    }
    world.preprocessing.scaling = Scaling::None;
    assert_ne!(world.fit_file(&input, 2).unwrap().1, [0, 1, 0, 1, 0, 1]);
    assert!(!world.path("out/centroids.model.json").exists());
}

#[test]
fn a_model_that_does_not_fit_is_refused() {
    let mut world = World::new(Missing::Refuse);
    world.preprocessing.scaling = Scaling::Standard;
    let input = world.write("customers.csv", CUSTOMERS);
    world.fit_file(&input, 2).unwrap();
    let model = world.result("centroids.model.json");
    world.write("out/centroids.model.json", model.replace("\"version\": 1", "\"version\": 2"));
    fails(world.predict(&input), "has format version 2");
    world.write("out/centroids.model.json", model);
    world.write("out/centroids.csv", "1,2\n");
    fails(world.predict(&input), "does not fit centroids of 2 coordinates");
}

#[test]
fn cosine_distance_groups_by_direction() {
    let mut world = World::new(Missing::Refuse);
    world.preprocessing.distance = Distance::Cosine;
    let (outcome, assigned) = world.fit("4,3\n-3,4\n400,-300\n-0.4,0.3\n", 2).unwrap();
    assert!(outcome.converged);
    assert_eq!(assigned, [0, 1, 0, 1]);
    close(&outcome.centers[2..], &[-0.5_f64.sqrt(), 0.5_f64.sqrt()]);
    // Twice the sum of the cosine distances.
    close(&[outcome.inertia], &[4.0 * 0.2 + 4.0 * (1.0 - 1.4 * 0.5_f64.sqrt())]);
    let found = world.predict(&world.write("new.csv", "50,0\n-7,7\n")).unwrap();
    assert_eq!(found.assigned, [0, 1]);
    assert!(found.inertia < 1e-12, "{}", found.inertia);
    world.preprocessing.scaling = Scaling::Standard;
    fails(world.fit("1,2\n", 1), "cannot be combined");
}

#[test]
fn axes_are_labelled_with_column_names() {
    let world = World::new(Missing::Refuse);
    world.fit("R&D,size <m>\n1,2\n3,4\n", 2).unwrap();
    let svg = world.result("clusters.svg");
    assert!(svg.contains(">R&amp;D</text>") && svg.contains(">size &lt;m&gt;</text>"), "{svg}");
}

#[test]
fn the_silhouette_is_that_of_scikit_learn() {
    // `silhouette_score` for the same clusters.
    close(&[Score::of(&fixture("iris", 3, 1).0).silhouette.unwrap()], &[0.551_191_604]);
    let one = World::new(Missing::Refuse).fit("1\n2\n", 1).unwrap().0;
    assert_eq!(Score::of(&one).silhouette, None);
}

#[test]
fn the_sample_has_every_cluster_of_periodic_rows() {
    let text = "0\n100\n".repeat(8_000);
    let (outcome, _) = World::new(Missing::Refuse).fit(&text, 2).unwrap();
    close(&[Score::of(&outcome).silhouette.unwrap()], &[1.0]);
}

#[test]
fn a_column_may_be_missing_in_all_sampled_rows() {
    let text = format!("x,y\n{}3,4\n5,8\n", "1,\n".repeat(300));
    let (outcome, _) = World::new(Missing::Skip).fit(&text, 1).unwrap();
    close(&outcome.centers, &[4.0, 6.0]);
    let (outcome, _) = World::new(Missing::Mean).fit(&text, 1).unwrap();
    close(&outcome.centers, &[308.0 / 302.0, 6.0]);
    fails(World::new(Missing::Refuse).fit(&text, 1), "--missing");
    let world = World::new(Missing::Skip);
    let dataset = world.dataset(&world.write("empty.csv", text)).unwrap();
    assert!(dataset.notes().any(|it| it.contains("--drop y")));
}

#[test]
fn a_last_row_of_totals_is_refused() {
    let mut world = World::new(Missing::Refuse);
    world.preprocessing.id_columns = vec!["shop".to_owned()];
    for (last, is_refused) in [("Total:,4,6\n,,\n", true), ("Totnes,4,6\n", false)] {
        let input = world.write("shops.csv", format!("shop,x,y\nsum,1,2\nb,3,4\n{last}"));
        let error = world.dataset(&input).err();
        let is_about_totals = error.map(|it| it.to_string().contains("--totals skip"));
        assert_eq!(is_about_totals, is_refused.then_some(true), "{last}");
    }
}
