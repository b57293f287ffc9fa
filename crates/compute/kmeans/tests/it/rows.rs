//! Every input row gets one assignment, in order, or the job fails and names the row.

use std::fs;

use kmeans::{Init, Missing, Options};

use crate::world::{World, close, fails, words};

const ORDERS: &str = "order,total,items\n#1001,10.5,1\nA1002,11.5,2\nA1003,90,9\n#1004,95,8\n\
                      # checked, twice, today\nA1005,92,9\nA1006,12,1\n";

#[test]
fn ids_that_start_with_a_hash_are_rows() {
    let mut world = World::new(Missing::Refuse);
    fails(world.fit(ORDERS, 2), "--drop order");
    world.reading.drop = words("1");
    assert_eq!(world.fit(ORDERS, 2).unwrap().1, [0, 0, 1, 1, 1, 0]);
    for header in ["", "id,x\n", "# exported today\nid,x\n", "Report 2024\nid,day 1\n"] {
        let rows: String = (0..300).map(|at| format!("#{at},{}\n", at % 2)).collect();
        let (outcome, _) = world.fit(&format!("{header}{rows}"), 2).unwrap();
        assert_eq!(outcome.counts, [150, 150], "{header}");
    }
    fails(world.fit("id,x,y\na,1,2\n#b,3,oops\nc,4,5\n", 2), "line 3: field 3");
}

#[test]
fn a_point_that_is_commented_out_is_reported() {
    let world = World::new(Missing::Refuse);
    let input = world.write("p.csv", "1,1\n#5,5\n9,9\n");
    assert_eq!(world.fit_file(&input, 2).unwrap().1, [0, 1]);
    let notes: String = world.dataset(&input).unwrap().notes().collect();
    assert!(notes.contains("they get no assignment"), "{notes}");
}

#[test]
fn a_header_may_start_with_a_hash() {
    let mut world = World::new(Missing::Refuse);
    world.reading.columns = words("HP,Attack");
    for header in ["#,Name,HP,Attack", "#id,Name,HP,Attack", "# id,Name,HP,Attack"] {
        let text = format!("{header}\n1,Aa,45,49\n2,Bb,60,62\n3,Cc,80,82\n4,Dd,39,52\n");
        assert_eq!(world.fit(&text, 2).unwrap().1, [0, 1, 1, 0]);
        assert!(world.result("centroids.csv").starts_with("HP,Attack\n"));
    }
}

#[test]
fn rows_of_only_missing_values_keep_their_place() {
    for (text, line, expected) in [
        ("a,b\n1,1\n,\n9,9\n1,2\n", 3, &[0, -1, 1, 0][..]),
        ("a,b\n,\n1,1\n9,9\n", 2, &[-1, 0, 1]),
        ("a,b\nNA,NA\n1,1\n9,9\n", 2, &[-1, 0, 1]),
        ("NA,NA\n1,1\n9,9\n", 1, &[-1, 0, 1]),
        ("a\tb\n1\t1\n\t\n9\t9\n", 3, &[0, -1, 1]),
        ("a;b\r\n1,5;1\r\n;\r\n;\r\n;\r\n9;9\r\n;\r\n", 3, &[0, -1, -1, -1, 1]),
        ("a\n1\n\"\"\n9\n", 3, &[0, -1, 1]),
        // Padding below the table is not data.
        ("1,1\n9,9\n,\n,\n,\n,\n2,2\n,\n,\n,\n,\n\n", 3, &[0, 1, -1, -1, -1, -1, 0]),
    ] {
        let refused = World::new(Missing::Refuse).fit(text, 2).unwrap_err().to_string();
        assert!(refused.contains(&format!("line {line}: ")), "{text:?}: {refused}");
        assert!(refused.contains("--missing skip"), "{text:?}: {refused}");
        assert_eq!(World::new(Missing::Skip).fit(text, 2).unwrap().1, expected, "{text:?}");
    }
}

#[test]
fn missing_values_are_refused_skipped_or_replaced() {
    for mark in ["", "NA", "nan", "NULL", "#N/A", "?"] {
        let text = format!("a,b\n1,1\n9,9\n2,{mark}\n{mark},8\n3,2\n");
        fails(World::new(Missing::Refuse).fit(&text, 2), "line 4: field 2");
        let world = World::new(Missing::Skip);
        close(&world.fit(&text, 2).unwrap().0.centers, &[2.0, 1.5, 9.0, 9.0]);
        assert_eq!(world.result("assignments.csv"), "0\n1\n-1\n-1\n0\n");
        assert!(world.result("summary.json").contains("\"skipped_rows\": 2"));
        // The means are 3.75 and 5.
        let world = World::new(Missing::Mean);
        let (outcome, assigned) = world.fit(&text, 2).unwrap();
        assert_eq!(assigned, [0, 1, 0, 1, 0]);
        close(&outcome.centers, &[2.0, 8.0 / 3.0, 6.375, 8.5]);
        let found = world.predict(&world.write("new.csv", "a,b\nNA,8.5\n6.375,8.5\n"));
        close(&[found.unwrap().inertia], &[2.625 * 2.625]);
    }
    fails(World::new(Missing::Skip).fit("1,1\n2,two\n3,3\n", 2), "`two` is not a number");
    fails(World::new(Missing::Skip).fit("1,1\n2,inf\n3,3\n", 2), "not a finite number");
}

#[test]
fn ids_are_listed_beside_their_clusters() {
    let mut world = World::new(Missing::Skip);
    world.preprocessing.id_columns = words("id");
    world.fit("id,x\n007,1\n\"a,\"\"b\"\"\",9\n#3,NA\n,\nlast,2\n", 2).unwrap();
    let expected = "id,cluster\n007,0\n\"a,\"\"b\"\"\",1\n#3,-1\n,-1\nlast,0\n";
    assert_eq!(world.result("assignments-by-id.csv"), expected);
    world.preprocessing.id_columns.clear();
    world.fit("1\n2\n", 2).unwrap();
    assert!(!world.path("out/assignments-by-id.csv").exists());
}

#[test]
fn ids_are_refused_from_a_replaced_file_but_not_from_one_that_has_grown() {
    let mut world = World::new(Missing::Refuse);
    world.preprocessing.id_columns = words("id");
    let input = world.write("in.csv", "id,x\na,1\nb,9\n");
    let (dataset, by_id) = (world.dataset(&input).unwrap(), world.path("ids.csv"));
    world.write("in.csv", "id,x\na,1\nb,9\nc,5\n");
    kmeans::output::write_by_id(&dataset, &[0, 1], &by_id).unwrap();

    let sorted = world.write("sorted.csv", "id,x\nb,9\na,1\n");
    let file = fs::File::open(&sorted).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    fs::rename(sorted, &input).unwrap();
    let written = kmeans::output::write_by_id(&dataset, &[0, 1], &by_id);
    fails(written, "changed during the job");
    assert_eq!(fs::read_to_string(by_id).unwrap(), "id,cluster\na,0\nb,1\n");
}

#[test]
fn a_file_that_is_rewritten_in_place_and_grows_is_noticed() {
    let mut world = World::new(Missing::Refuse);
    let rows = "c,5\n".repeat(3_000);
    let text = |middle: &str, end: &str| format!("id,x\n{rows}{middle}{rows}{end}");
    // The two versions differ only far from the ends of the file.
    world.preprocessing.id_columns = words("id");
    let input = world.write("in.csv", text("a,1\nb,9\n", ""));
    let dataset = world.dataset(&input).unwrap();
    world.write("in.csv", text("b,9\na,1\n", "d,7\n"));
    let written = kmeans::output::write_by_id(&dataset, &[0; 6_002], &world.path("ids.csv"));
    fails(written, "changed during the job");

    // Without ids, the change would be between the inspection and the mappers' reads.
    world.preprocessing.id_columns.clear();
    let input = world.write("in.csv", "1\n2\n9\n");
    let dataset = world.dataset(&input).unwrap();
    world.write("in.csv", "10\n20\n90\n");
    let (options, isa) = (Options { k: 2, ..Default::default() }, kmeans::Isa::detect());
    fails(kmeans::local::fit(&dataset, &options, isa, &mut |_| {}), "changed during the job");
    fails(kmeans::predict(&dataset, (1, &[0.0]), 1, isa), "changed during the job");
}

const PEOPLE: &str = "height,weight\n150,50\n190,100\n152,52\n192,102\n";

#[test]
fn predict_matches_columns_by_name() {
    let mut world = World::new(Missing::Refuse);
    world.fit(PEOPLE, 2).unwrap();
    let swapped = world.write("a.csv", "Weight,Height\n50,150\n100,190\n52,260\n");
    let found = world.predict(&swapped).unwrap();
    assert_eq!((found.assigned, found.inertia), (vec![0, 1, 1], 7166.0));
    let renamed = world.write("b.csv", "kg,cm\n50,150\n100,190\n52,260\n");
    fails(world.predict(&renamed), "has the columns kg, cm, but the centroids have height, weight");
    assert_eq!(world.predict(&world.write("c.csv", "150,50\n")).unwrap().inertia, 2.0);
    world.reading.columns = words("cm,kg");
    assert_eq!(world.predict(&renamed).unwrap().inertia, 7166.0);
}

#[test]
fn other_files_and_initial_centroids_are_matched_by_name() {
    let world = World::new(Missing::Refuse);
    world.write("a.csv", PEOPLE);
    world.write("b.csv", "Weight,Height\n51,151\n");
    let options = Options {
        k: 2,
        init: Init::File(world.write("start.csv", "weight,height\n100,190\n50,150\n").into()),
        ..Options::default()
    };
    let (outcome, _) = crate::fit(&[world.path("a.csv"), world.path("b.csv")], &options).unwrap();
    assert_eq!(outcome.iterations[0].inertia, Some(18.0));
    assert_eq!(outcome.centers, [191.0, 101.0, 151.0, 51.0]);
}

#[test]
fn a_failed_job_leaves_the_previous_result() {
    let world = World::new(Missing::Refuse);
    world.fit(PEOPLE, 2).unwrap();
    let snapshot = || {
        let paths = fs::read_dir(world.path("out")).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = paths.map(|path| (fs::read(&path).ok(), path)).collect();
        files.sort();
        files
    };
    let before = snapshot();
    assert_eq!(before.len(), 6);
    fails(world.fit(PEOPLE, 20), "only 4 points");
    assert_eq!(snapshot(), before);
    // The last of the files cannot be written.
    fs::remove_file(world.path("out/convergence.svg")).unwrap();
    fs::create_dir(world.path("out/convergence.svg")).unwrap();
    let before = snapshot();
    fails(world.fit(PEOPLE, 3), "convergence.svg");
    assert_eq!(snapshot(), before);
}

#[test]
fn a_json_key_after_the_sample_is_not_ignored() {
    let mut world = World::new(Missing::Mean);
    let rows = "{\"x\":1}\n".repeat(1_500) + "{\"x\":9,\"y\":500}\n";
    let input = world.write("a.jsonl", rows);
    fails(world.fit_file(&input, 2), "line 1501: the key `y`");
    for (columns, drop, dimension) in [("x,y", "", 2), ("x", "", 1), ("", "y", 1)] {
        let names = |text: &str| text.split_terminator(',').map(str::to_owned).collect();
        (world.reading.columns, world.reading.drop) = (names(columns), names(drop));
        assert_eq!(world.dataset(&input).unwrap().dimension(), dimension);
    }
}

#[test]
fn a_decimal_comma_after_the_sample_gets_advice() {
    let mut world = World::new(Missing::Refuse);
    let text = format!("x;y\n{}12;1,5\n", "900;1\n".repeat(300));
    fails(world.fit(&text, 2), "pass --decimal comma");
    world.reading.drop = words("x");
    fails(world.fit(&text, 2), "pass --decimal comma");
}

#[test]
fn a_delimiter_at_the_end_of_each_row_shifts_no_name() {
    let mut world = World::new(Missing::Refuse);
    world.reading.columns = vec!["x".to_owned(), "y".to_owned()];
    let (outcome, _) = world.fit("id,x,y,z\n7,0,10,500,\n9,2,12,600,\n", 1).unwrap();
    assert_eq!(outcome.centers, [1.0, 11.0]);
}

#[test]
fn a_stray_quote_swallows_no_rows() {
    let mut world = World::new(Missing::Refuse);
    world.reading.drop = vec!["note".to_owned()];
    let rows = "x,y,note\n0,1,ok\n0,2,\"big\n1,11,ok\n12,1,\"fine\"\n3,3,ok\n";
    assert_eq!(world.fit(rows, 1).unwrap().1.len(), 5);
}

#[test]
fn a_prediction_depends_on_neither_distant_rows_nor_the_order_of_columns() {
    let mut world = World::new(Missing::Refuse);
    world.fit("x,y\n10,0\n0,10\n11,1\n1,11\n", 2).unwrap();
    let far = "-999999999,-999999999\n".repeat(3);
    let input = world.write("far.csv", format!("x,y\n0,10\n10,0\n{far}"));
    assert_eq!(world.predict(&input).unwrap().assigned[..2], [1, 0]);
    let input = world.write("swapped.csv", "y,x\n10,0\n0,10\n");
    world.reading.columns = vec!["1-2".to_owned()];
    assert_eq!(world.predict(&input).unwrap().assigned, [1, 0]);
}

#[test]
fn a_header_of_numbers_is_noted_and_known_to_predict() {
    let mut world = World::new(Missing::Refuse);
    world.reading.drop = vec!["1".to_owned()];
    let input = world.write("a.csv", "sample,400,410,420\na,1,1,1\nb,9,9,9\n");
    let notes: Vec<String> = world.dataset(&input).unwrap().notes().collect();
    assert!(notes.concat().contains("pass --header yes"), "{notes:?}");
    world.reading.header = kmeans::Header::Yes;
    world.fit_file(&input, 2).unwrap();
    world.reading = kmeans::Reading::default();
    let input = world.write("b.csv", "400,410,420\n9,9,8\n");
    assert_eq!(world.predict(&input).unwrap().assigned, [1]);
}

#[test]
fn files_are_not_matched_by_position_against_their_names() {
    let world = World::new(Missing::Refuse);
    let inputs =
        [world.write("a.csv", "x,y,z\n0,10,1\n"), world.write("b.csv", "y,x,height\n11,1,1\n")];
    let error = kmeans::Dataset::inspect_as(&inputs, &world.reading).unwrap_err();
    assert!(error.to_string().contains("the same order"), "{error}");
}
