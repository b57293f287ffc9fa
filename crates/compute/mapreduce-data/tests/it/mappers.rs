//! The rows that a streaming mapper receives, and the settings that change how its lines are read.

use mapreduce_data::settings;

use crate::tables::{TOWNS, check, output, sorted, streaming};
use crate::world::{World, builtin};

#[test]
fn mappers_see_each_row_once_however_many_there_are() {
    let world = &mut World::new();
    let input = [world.write("t.csv", TOWNS)];
    let rows = "1,Oslo\n2,Rome\n3,Bern\n";
    for job in [
        streaming("tail -n +2", &[]),
        streaming("tail -n +2", &[(settings::HEADER, "repeat")]),
        streaming("cat", &[(settings::HEADER, "skip")]),
        builtin("distinct", &[]).with_setting(settings::HEADER, "skip"),
    ] {
        assert_eq!(sorted(&output(world, &job, &input)), sorted(rows), "{job:?}");
    }
    world.split_bytes = 11;
    let job = streaming("printenv mapreduce_map_input_columns", &[(settings::HEADER, "skip")]);
    assert_eq!(world.lines(&job, &input), ["id,town"; 3], "it is split, too");
}

#[test]
fn mappers_get_rows_in_one_format() {
    let world = &mut World::new();
    let inputs = [
        world.write("a.csv", "id,s\n1,\"x\ny\"\n"),
        world.write("b.jsonl", "{\"s\":\"z\",\"id\":2}\n"),
    ];
    let job = streaming("cat", &[(settings::ROWS, "jsonl")]);
    check(world, &job, &inputs, "{\"id\":1,\"s\":\"x\\ny\"}\n{\"id\":2,\"s\":\"z\"}");
    let job = streaming("cat", &[(settings::ROWS, "csv"), (settings::HEADER, "repeat")]);
    assert_eq!(world.lines(&job, &inputs[1..]), ["s,id", "z,2"]);
}

#[test]
fn listed_keys_are_counted_and_keep_their_place_among_other_pairs() {
    let mut world = World::new();
    (world.partitions, world.split_bytes) = (1, 1 << 30);
    let long = "a key of more than 15 bytes";
    let lines = format!("\ta\tb c\ta\n\t{long}\t\ta\t{long}\n\t\na\tx\n\ta\n");
    let job = streaming("cat", &[(settings::COUNT_KEYS, "true")]);
    let found = world.run(&job, &[world.write("lists", lines)]).concat();
    let expected = format!("a\t3\na\tx\na\t1\n{long}\t2\nb c\t1\n");
    assert_eq!(String::from_utf8(found).unwrap(), expected);

    // These fill the table, so the first key is emitted twice.
    let keys = (0..90).chain([0]).map(|at| format!("\t{at:02}{}\n", "k".repeat(100_000)));
    let input = [world.write("long", keys.collect::<String>())];
    let found = String::from_utf8(world.run(&job, &input).concat()).unwrap();
    assert_eq!(found.lines().filter(|line| line.ends_with("k\t1")).count(), 91);
}

#[test]
fn a_map_only_job_keeps_lines_and_their_order() {
    let mut world = World::new();
    world.split_bytes = 500;
    let text: String = (0..1_000).rev().map(|n| n.to_string() + "\t\n").collect();
    let input = [world.write("a", &text)];
    let maps = world.splits(&input).len().to_string();
    let parts = world.run(&streaming("cat", &[(settings::MAP_ONLY, &maps)]), &input);
    assert!(parts.iter().all(|part| !part.is_empty()));
    assert_eq!(parts.concat(), text.as_bytes());
}
