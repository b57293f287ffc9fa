//! `groupby` and `join` on one table, stored as CSV and as Parquet.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::mapreduce::kontiki::{Job, What};
use crate::mapreduce::{Bench, Pace, System, python, rate_rows, rounds, timed};
use crate::report::Row;

pub(super) const GROUPBY_METHOD: &str = "\
*Table*: 16 million sales (id, customer, country, product, day, quantity,\n\
price) in the page cache: 1 GB as CSV, and the same rows as Parquet, written by\n\
DuckDB with Snappy. Rates are in MB of CSV for both. Every system writes CSV.\n\
Spark is given the schema and a 4 GiB heap. Only Kontiki syncs its output and\n\
sums exactly. Kontiki has the default `--memory` and `--split-size`.\n\
*groupby*: `count, sum(price), mean(quantity), max(price)` by country and\n\
product; `count, sum(price)` by customer.";

pub(super) const JOIN_METHOD: &str = "\
*join*: the sales with a million customers, on a random key; all columns are\n\
written.";

/// Arguments: the sales, the customers and the number of sales, without file extensions.
const GENERATE: &str = r"
import os, sys, duckdb
sales, customers, rows = sys.argv[1], sys.argv[2], int(sys.argv[3])
tables = {
  customers: f'''select i + 1 as customer, 'name-' || hash(i, 1) % 1000000 as name,
    'city-' || hash(i, 2) % 5000 as city from range({rows // 16}) t(i)''',
  sales: f'''select i + 1 as id, (hash(i, 3) % {rows // 16})::bigint + 1 as customer,
    'country-' || hash(i, 4) % 50 as country, 'product-no-' || hash(i, 5) % 200 as product,
    date '2020-01-01' + (hash(i, 6) % 2000)::int as day, (hash(i, 7) % 20)::int + 1 as quantity,
    (hash(i, 8) % 10000 * 10 + hash(i, 9) % 9 + 1)::double / 100 as price from range({rows}) t(i)''',
}
for name, query in tables.items():
    for kind in ['csv', 'parquet']:
        duckdb.sql(f'''copy ({query}) to '{name}.part' (format {kind})''')
        os.rename(f'{name}.part', f'{name}.{kind}')
print(0)
";

/// Arguments, also of Spark: the query, the sales, the customers, the output.
const DUCKDB: &str = r"
import os, sys, time, duckdb
query, sales, customers, output = sys.argv[1:]
os.mkdir(output)
db = duckdb.connect(config={'threads': 2, 'preserve_insertion_order': False})
db.execute('set enable_progress_bar = false')
started = time.time()
query = query.format(sales=repr(sales), customers=repr(customers))
db.execute(f'''copy ({query}) to '{output}/part-0' (format csv, header false)''')
print(time.time() - started)
";

const SPARK: &str = r"
import sys, time
from pyspark.sql import SparkSession
query, sales, customers, output = sys.argv[1:]
spark = (SparkSession.builder.master('local[2]').config('spark.ui.enabled', 'false')
  .config('spark.driver.memory', '4g').config('spark.sql.shuffle.partitions', '8')
  .config('spark.log.level', 'ERROR').getOrCreate())
spark.range(10).count()
started = time.time()
for name, path, schema in [
  ('sales', sales, 'id long, customer long, country string, product string, day date, '
    'quantity int, price double'),
  ('customers', customers, 'customer long, name string, city string'),
]:
    if '{' + name + '}' in query:
        is_csv = path.endswith('.csv')
        table = spark.read.csv(path, schema, header=True) if is_csv else spark.read.parquet(path)
        table.createTempView(name)
spark.sql(query.format(sales='sales', customers='customers')).write.csv(output)
print(time.time() - started)
";

/// Prints a checksum of an output's rows, in any order. Arguments: the directory, the number of
/// columns to split the lines into, and the expressions to hash.
const CHECKSUM: &str = r"
import sys, duckdb
output, width, hashed = sys.argv[1], int(sys.argv[2]), sys.argv[3]
columns = {f'c{at}': 'varchar' for at in range(width)}
delimiter = ',' if width > 1 else '|'
print(duckdb.sql(f'''select sum(hash({hashed})) % (1::hugeint << 52) from read_csv(
  '{output}/[mp]*', columns={columns}, delim='{delimiter}', header=false, auto_detect=false)
  where c0 <> 'country' and c0 not like 'customer%' ''').fetchall()[0][0])
";

pub(super) struct Query {
    pub(super) name: &'static str,
    job: What<'static>,
    sql: &'static str,
    /// The arguments of [`CHECKSUM`]. The peers' sums of floats are rounded to cents.
    checked: [&'static str; 2],
    has_spark: bool,
}

pub(super) const GROUPBYS: [Query; 2] = [
    Query {
        name: "groupby, 5,000 groups",
        job: What::Builtin(
            "groupby",
            &["by=country,product", "agg=count,sum(price),mean(quantity),max(price)", "output=csv"],
        ),
        sql: "select country, product, count(*), sum(price), avg(quantity), max(price) \
              from {sales} group by country, product",
        checked: ["6", "c0, c1, c2, round(c3::double * 100), round(c4::double * c2::double), c5"],
        has_spark: true,
    },
    Query {
        name: "groupby, a million groups",
        job: What::Builtin("groupby", &["by=customer", "agg=count,sum(price)", "output=csv"]),
        sql: "select customer, count(*), sum(price) from {sales} group by customer",
        checked: ["3", "c0, c1, round(c2::double * 100)"],
        has_spark: false,
    },
];

pub(super) const JOIN: Query = Query {
    name: "join",
    job: What::Builtin("join", &["key=customer", "output=csv"]),
    sql: "select customer, name, city, id, country, product, day, quantity, price \
          from {customers} join {sales} using (customer)",
    checked: ["1", "c0"],
    has_spark: true,
};

pub(super) fn groupby_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    rows(bench, &GROUPBYS)
}

pub(super) fn join_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    rows(bench, &[JOIN])
}

fn rows(bench: &Bench<'_>, queries: &[Query]) -> Result<Vec<Row>> {
    let Some(python) = bench.python_for("DuckDB", "duckdb")? else {
        eprintln!("skip: DuckDB generates the tables");
        return Ok(Vec::new());
    };
    let count = if bench.args.quick { 1_600_000 } else { 16_000_000 };
    let [sales, customers] = generate(bench, &python, count)?;
    let bytes = sales.with_extension("csv").metadata()?.len();
    let mut rows = Vec::new();
    for query in queries {
        for (format, aim) in [("CSV", 1.0), ("Parquet", 0.5)] {
            let tables = [&sales, &customers].map(|it| it.with_extension(format.to_lowercase()));
            let what = format!("{}, {format}", query.name);
            if !bench.args.needs(&what) {
                continue;
            }
            let medians = measure(bench, &what, query, &tables, &python)?;
            let aims = [("DuckDB", aim), ("Spark", 5.0)];
            let found = rate_rows(&what, bytes, &medians, &aims).into_iter();
            rows.extend(found.filter(|row| row.peer.is_some()));
        }
    }
    Ok(rows)
}

/// The sales and the customers, without file extensions. They are generated once.
pub(super) fn generate(bench: &Bench<'_>, python: &Path, count: u64) -> Result<[PathBuf; 2]> {
    let [sales, customers] =
        ["sales", "customers"].map(|name| bench.dir.join(format!("{name}-{count}")));
    if !sales.with_extension("parquet").exists() {
        eprintln!("  generating {}", sales.display());
        let count = count.to_string();
        python::number(python, GENERATE, &[&sales, &customers, Path::new(&count)])?;
    }
    Ok([sales, customers])
}

/// Kontiki's job for a query, with its earlier output removed.
pub(super) fn command(
    bench: &Bench<'_>,
    query: &Query,
    [sales, customers]: &[PathBuf; 2],
) -> Result<Command> {
    let is_join = query.sql.contains("{customers}");
    let job = Job {
        what: query.job,
        input: if is_join { customers } else { sales },
        output: &bench.fresh("table-Kontiki")?,
        reduces: if is_join { 8 } else { 2 },
        memory_mib: 256,
        split_mib: None,
    };
    let mut command = job.command(&bench.kontiki);
    if is_join {
        command.arg("--input").arg(sales);
    }
    Ok(command)
}

/// The median seconds of each system, whose outputs must agree.
fn measure(
    bench: &Bench<'_>,
    what: &str,
    query: &Query,
    tables: &[PathBuf; 2],
    python: &Path,
) -> Result<Vec<(&'static str, Option<f64>)>> {
    let [sales, customers] = tables;
    let directory = |name: &str| format!("table-{name}");
    let mut systems = vec![System {
        name: "Kontiki",
        pace: Pace::EveryRound,
        run: Box::new(|| timed(&mut command(bench, query, tables)?)),
    }];
    let has_spark = query.has_spark && bench.python_for("Spark", "pyspark")?.is_some();
    let peers = [("DuckDB", DUCKDB), ("Spark", SPARK)];
    for &(name, script) in &peers[..1 + usize::from(has_spark)] {
        systems.push(System {
            name,
            pace: Pace::of(name),
            run: Box::new(move || {
                let output = bench.fresh(&directory(name))?;
                let arguments = [Path::new(query.sql), sales, customers, &output];
                python::number(python, script, &arguments)
            }),
        });
    }
    let medians = rounds(what, bench.args.rounds, systems)?;
    let mut ours = None;
    for (name, _) in &medians {
        let [width, hashed] = query.checked.map(Path::new);
        let output = bench.dir.join(directory(name));
        let checksum = python::number(python, CHECKSUM, &[&output, width, hashed])?;
        let is_same = *ours.get_or_insert(checksum) == checksum;
        ensure!(is_same, "{what}: {name}'s rows differ from Kontiki's");
        bench.fresh(&directory(name))?;
    }
    Ok(medians)
}
