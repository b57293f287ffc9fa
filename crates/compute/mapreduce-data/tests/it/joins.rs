//! `join` gives the results of SQL, whatever the formats and however the inputs are split.

use mapreduce_data::{FunctionSpec, Registry, settings};

use crate::tables::{CUSTOMERS, TOWNS, check, counter, refused};
use crate::world::{World, builtin};

const ORDERS: &str = "order,customer_id,total\n10,1,5.5\n11,2,7\n12,,9\n13,4,1\n";

#[test]
fn empty_keys_match_nothing_and_outer_joins_keep_their_rows() {
    let world = &mut World::new();
    let inputs = [world.write("c.csv", CUSTOMERS), world.write("o.csv", ORDERS)];
    let inner = "id,name,order,total\n1,Ann,10,5.5\n2,Bob,11,7\n";
    let (left, right) = ("3,Cy,,\n,Nobody,,\n,Unknown,,\n", ",,12,9\n4,,13,1\n");
    for key in [("key", "1,2"), ("key", "id,customer_id"), ("on", "ID=customer_id")] {
        check(world, &builtin("join", &[key]), &inputs, inner);
    }
    for (how, more) in [("left", [left, ""]), ("right", ["", right]), ("full", [left, right])] {
        let job = builtin("join", &[("on", "id=customer_id"), ("how", how)]);
        check(world, &job, &inputs, &format!("{inner}{}", more.concat()));
    }
    let made = world.try_run(&builtin("join", &[("key", "1,2")]), &inputs).unwrap();
    let name = "join:rows of the first input with an empty key";
    assert_eq!(made.maps[0].counters.value(name), Some(2));
}

#[test]
fn files_are_matched_by_column_name() {
    let world = &mut World::new();
    world.write("months/1.csv", "id,name\n1,Ann\n");
    world.write("months/2.csv", "\u{feff}sep=;\r\n\r\nname;id\r\nBob;2\r\n");
    world.write("months/3.jsonl", "{\"name\":\"Cy, Jr\",\"id\":3.0}\n");
    world.write("months/4.csv", "name,id\n");
    world.write("months/5.csv", "");
    let months = world.path("months").display().to_string();
    let inputs = [months, world.write("t.csv", "town,id\nOslo,1\nRome,2\nBern,3\n")];
    let expected = "id,name,town\n1,Ann,Oslo\n2,Bob,Rome\n3,\"Cy, Jr\",Bern\n";
    check(world, &builtin("join", &[]), &inputs, expected);
    world.write("months/6.csv", "key,name\n4,Di\n");
    refused(world, &builtin("join", &[]), &inputs, "6.csv has no column `id`");
}

#[test]
fn json_lines_stay_json() {
    let world = &mut World::new();
    let mut rows = "{\"id\":1,\"town\":\"a\\\"b\",\"n\":[1,{\"x\":2}]}\n".to_owned();
    rows.push_str("{\"id\":null}\n{\"id\":\"2\",\"big\":123456789012345678901234567890}\n");
    let inputs = [world.write("a.jsonl", rows), world.write("t.csv", TOWNS)];
    let expected = r#"{"id":"1","town":"a\"b","n":[1,{"x":2}],"big":null,"town_right":"Oslo"}
{"id":"2","town":null,"n":null,"big":123456789012345678901234567890,"town_right":"Rome"}"#;
    check(world, &builtin("join", &[]), &inputs, expected);
}

#[test]
fn a_key_that_appears_late_in_json_is_not_dropped() {
    let world = World::new();
    let rows = "{\"id\":9}\n".repeat(1_500) + "{\"id\":1,\"late\":true}\n";
    let inputs = [world.write("a.jsonl", rows), world.write("t.csv", TOWNS)];
    let found = world.lines(&builtin("join", &[]), &inputs);
    assert_eq!(found, [r#"{"id":1,"late":true,"town":"Oslo"}"#]);
    let mut found = world.lines(&builtin("join", &[("output", "csv")]), &inputs);
    found.sort();
    assert_eq!(found, ["1,true,Oslo", "id,late,town"]);
}

#[test]
fn keys_may_have_several_columns_and_codes_stay_text() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "zip,day,n\n007,1,1\n7,1,2\n007,2,3\n"),
        world.write("b.tsv", "day\tzip\tm\n1.0\t007\t.5\n"),
    ];
    let job = builtin("join", &[("on", "zip,day"), ("output", "jsonl")]);
    check(world, &job, &inputs, r#"{"zip":"007","day":1,"n":1,"m":0.5}"#);
}

#[test]
fn headers_above_text_are_found_by_their_names() {
    let world = &mut World::new();
    let mut join = |left: &str, right: &str, job: &FunctionSpec, expected: &str| {
        let inputs = [world.write("a.csv", left), world.write("b.csv", right)];
        check(world, job, &inputs, expected);
    };
    let plain = builtin("join", &[]);
    let (people, cities) = ("name,city\nann,oslo\n", "city,land\noslo,no\n");
    let by_name = builtin("join", &[("key", "city")]);
    join(people, cities, &by_name, "city,name,land\noslo,ann,no\n");
    join(people, "name,pet\nann,cat\n", &plain, "name,city,pet\nann,oslo,cat\n");
    join("ann,oslo\nbob,rome\n", "cy,dog\nann,cat\n", &plain, "ann,oslo,cat\n");
    let forced = builtin("join", &[("key", "1")]).with_setting(settings::HEADER, "skip");
    join("k,2024\n1,2\n", "j,2025\n1,3\n", &forced, "k,2024,2025\n1,2,3\n");
}

#[test]
fn a_join_stored_without_a_plan_still_runs() {
    let world = World::new();
    let inputs = [world.write("a", "1;a\n2;b\n"), world.write("b", "1,c\n")];
    let (splits, cancel) = (world.splits(&inputs), mapreduce_data::Cancel::new());
    let job = mapreduce_data::prepare(&builtin("join", &[]), &Registry::new(), &splits, 1, &cancel);
    let job = job.unwrap();
    assert_eq!(job, builtin("join", &[("delimiter", "; ,")]));
    let job = job.resolve(&Registry::new()).unwrap();
    let task = |(task, split): (u32, &mapreduce_data::Split)| mapreduce_data::MapTask {
        task,
        split: split.clone(),
        job: std::sync::Arc::clone(&job),
        partitions: 1,
        memory_bytes: world.memory_bytes,
        dir: world.path(&format!("map-{task}")),
        skip: std::collections::BTreeSet::new(),
        compression: world.compression,
    };
    let progress = mapreduce_data::Progress::new();
    let maps = (0..).zip(&splits).map(task);
    let maps: Vec<_> =
        maps.map(|task| mapreduce_data::run_map(&task, &progress, &cancel).unwrap()).collect();
    let reduce = mapreduce_data::ReduceTask {
        partition: 0,
        job,
        partitions: 1,
        memory_bytes: world.memory_bytes,
        dir: world.path("reduce"),
        output: world.path("result"),
        options: mapreduce_data::OutputOptions::default(),
    };
    let mut source = mapreduce_data::local::LocalSource::new(0, &maps);
    mapreduce_data::run_reduce(&reduce, &mut source, &progress, &cancel).unwrap();
    assert_eq!(std::fs::read_to_string(&reduce.output).unwrap(), "1;a;c\n");
}

#[test]
fn a_join_of_numbers_with_text_is_reported() {
    let world = World::new();
    let name = "join:`id` was compared as text because one input has text in it";
    for (last, expected) in [("X9", 1), ("9", 0)] {
        let left = world.write("a.csv", format!("id,a\n1,1\n{last},2\n"));
        let inputs = [left, world.write("b.csv", "id,b\n1.0,p\n")];
        assert_eq!(counter(&world, &builtin("join", &[]), &inputs, name), expected);
    }
}
