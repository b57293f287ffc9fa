//! Parquet list columns (embeddings) and id columns, as pyarrow writes them.

use kmeans::Missing;

use crate::testdata;
use crate::world::{World, close, fails, words};

fn input() -> String {
    testdata("lists.parquet").display().to_string()
}

#[test]
fn a_list_is_one_coordinate_per_element() {
    let mut world = World::new(Missing::Refuse);
    for column in ["embedding", "fixed"] {
        world.reading.columns = words(column);
        let (outcome, assigned) = world.fit_file(&input(), 2).unwrap();
        assert_eq!(assigned, [0, 1, 0, 1, 0]);
        close(&outcome.centers, &[2.0, 3.0, 51.0, 61.0]);
        let header = format!("{column}[0],{column}[1]\n");
        assert!(world.result("centroids.csv").starts_with(&header));
        world.reading.columns.clear();
        assert_eq!(world.predict(&input()).unwrap().assigned, [0, 1, 0, 1, 0]);
    }
}

#[test]
fn lists_plain_numbers_and_ids_mix() {
    let mut world = World::new(Missing::Refuse);
    world.reading.columns = words("embedding,number,fixed");
    world.preprocessing.id_columns = words("number2,name");
    let (outcome, _) = world.fit_file(&input(), 2).unwrap();
    close(&outcome.centers[..5], &[2.0, 3.0, 30.0, 2.0, 3.0]);
    let expected = "number2,name,cluster\n9007199254740993,a,0\n2,\"b,c\",1\n3,,0\n4,d,1\n5,e,0\n";
    assert_eq!(world.result("assignments-by-id.csv"), expected);
}

#[test]
fn null_lists_and_null_elements_are_missing_values() {
    let mut world = World::new(Missing::Refuse);
    world.reading.columns = words("holes");
    fails(world.fit_file(&input(), 2), "row 0: has a missing value");
    world.preprocessing.missing = Missing::Skip;
    assert_eq!(world.fit_file(&input(), 2).unwrap().1, [-1, -1, 0, -1, 1]);
    world.preprocessing.missing = Missing::Mean;
    close(&world.fit_file(&input(), 1).unwrap().0.centers, &[3.0, 4.0]);
}

#[test]
fn lists_that_are_not_points_are_refused() {
    let mut world = World::new(Missing::Skip);
    world.reading.columns = words("ragged");
    fails(world.fit_file(&input(), 2), "row 3: has a list of 3 numbers where the first has 2");
    world.reading.columns = words("8");
    fails(world.fit_file(&input(), 2), "its column `words");
}
