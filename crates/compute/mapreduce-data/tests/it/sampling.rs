//! Headers and columns that are ambiguous from a file's first rows.

use mapreduce_data::{FunctionSpec, StreamingSpec};

use crate::tables::{check, output};
use crate::world::{World, builtin};

#[test]
fn years_and_dates_can_name_columns() {
    let world = &mut World::new();
    let rows = "NO,1.5,1,2\nSE,2.5,3,4\nDK,3.5,5,\n";
    let sum = builtin("groupby", &[("agg", "count,sum(4)")]);
    let skip_header = FunctionSpec::Streaming(StreamingSpec {
        map: "tail -n +2".to_owned(),
        ..StreamingSpec::default()
    });
    for header in [
        "country,lat,2022,2023",
        "country,2024,2023,2022",
        "country,lat,1/22/20,1/23/20",
        "country,lat,2024-01-31,2024-02-29",
    ] {
        let input = [world.write("wide.csv", format!("{header}\n{rows}"))];
        check(world, &sum, &input, "count,sum(4)\n3,6\n");
        let lines = output(world, &skip_header, &input).lines().count();
        assert_eq!(lines, 3, "{header}");
    }
}

#[test]
fn years_and_dates_in_rows_are_data() {
    let world = &mut World::new();
    for rows in [
        "Ann,2022,2023\nBob,1999,2004\n",
        "Ann,2022,2023\nBob,2023,\nCy,2001,2002\n",
        "Ann,2022,2023\nBob,2019,\n",
        "Ann,2022,2023\n",
        "Ann,2022,1950\nBob,7,8\n",
        "Ann,2024-01-31\nBob,2024-02-29\n",
        "Ann,1.2.3\nBob,2\n",
    ] {
        let input = [world.write("rows.csv", rows)];
        let expected = format!("count\n{}\n", rows.lines().count());
        let found = output(world, &builtin("groupby", &[]), &input);
        assert_eq!(found, expected, "{rows}");
    }
}

#[test]
fn a_job_can_name_a_json_key_that_is_not_in_the_sample() {
    let world = &mut World::new();
    world.split_bytes = 4096;
    let early = "{\"k\":\"v\",\"n\":{\"v\":1}}\n".repeat(1_100);
    let late = "{\"k\":\"v\",\"v\":9}\n{\"k\":\"v\",\"v\":10}\n";
    let input = [world.write("a.jsonl", &early), world.write("b.jsonl", format!("{early}{late}"))];
    let job = builtin("groupby", &[("agg", "count,sum(v),max(v)")]);
    let expected = r#"{"count":2202,"sum(v)":19,"max(v)":10}"#;
    assert_eq!(world.lines(&job, &input), [expected]);
    let typo = builtin("groupby", &[("by", "w")]);
    let error = format!("{:?}", world.try_run(&typo, &input).unwrap_err());
    assert!(error.contains("there is no column `w`"), "{error}");
}
