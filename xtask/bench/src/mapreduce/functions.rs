//! Word count by Python functions: the `kontiki` package, mrjob and Spark's RDDs.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use xtask::sh;

use crate::mapreduce::kontiki::Runner;
use crate::mapreduce::{Bench, Pace, System, data, python, rate_rows, rounds};
use crate::report::Row;

pub(super) const METHOD: &str = "\
The word count of that section, by a generator that yields `(word, 1)` and a\n\
sum, which is also the combiner. The `kontiki` package and mrjob (its `local`\n\
runner) are timed for the whole call. PySpark runs `flatMap` and `reduceByKey`.";

/// Each script takes the input, a directory to work in, the binary and the package's directory. It
/// leaves the counts in `counts.json`.
const KONTIKI: &str = r"
import json, os, sys, time
text, output, os.environ['KONTIKI_PROGRAM'], package = sys.argv[1:]
sys.path.insert(0, package)
import kontiki
def words(line):
    for word in line.split():
        yield word, 1
def total(word, counts):
    yield word, sum(counts)
started = time.time()
result = kontiki.mapreduce(words, total, combiner=total, input=text, output=f'{output}/out', workers=2)
seconds = time.time() - started
open(f'{output}/counts.json', 'w').write(json.dumps(sorted(result.items())))
print(seconds)
";

const MRJOB: &str = r"
import json, subprocess, sys, time
text, output = sys.argv[1:3]
open(f'{output}/job.py', 'w').write('''
from mrjob.job import MRJob
class Count(MRJob):
    def mapper(self, _, line):
        for word in line.split():
            yield word, 1
    def reducer(self, word, counts):
        yield word, sum(counts)
    combiner = reducer
if __name__ == '__main__':
    Count.run()
''')
started = time.time()
job = [sys.executable, f'{output}/job.py', '--runner=local', '--num-cores=2', '--quiet', text]
lines = subprocess.run(job, stdout=subprocess.PIPE, check=True).stdout.splitlines()
seconds = time.time() - started
counts = [list(map(json.loads, line.split(b'\t'))) for line in lines]
open(f'{output}/counts.json', 'w').write(json.dumps(sorted(counts)))
print(seconds)
";

const PYSPARK: &str = r"
import json, operator, os, sys, time
from pyspark import SparkConf, SparkContext
text, output = sys.argv[1:3]
os.environ['PYSPARK_PYTHON'] = sys.executable
settings = {'spark.ui.enabled': 'false', 'spark.driver.memory': '4g', 'spark.log.level': 'ERROR'}
spark = SparkContext('local[2]', conf=SparkConf().setAll(settings.items()))
spark.range(10).count()
def words(line):
    for word in line.split():
        yield word, 1
started = time.time()
counts = spark.textFile(text, 2).flatMap(words).reduceByKey(operator.add, 2).collect()
seconds = time.time() - started
open(f'{output}/counts.json', 'w').write(json.dumps(sorted(counts)))
print(seconds)
";

/// A system, its script, and a package that it needs, as pip and as `import` name it.
const SYSTEMS: [(&str, &str, (&str, &str)); 3] = [
    ("Kontiki", KONTIKI, ("cloudpickle", "cloudpickle")),
    ("mrjob", MRJOB, ("mrjob", "mrjob")),
    ("PySpark", PYSPARK, ("pyspark", "pyspark")),
];

pub(super) fn rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let Runner::Processes(binary) = &bench.kontiki else {
        eprintln!("skip: the Python package needs `kontiki mr run`");
        return Ok(Vec::new());
    };
    let bytes = if bench.args.quick { 6_300_000 } else { 63_000_000 };
    let (input, package) = (&data::text(&bench.dir, bytes)?, &sh::root().join("python"));
    let directory = |name: &str| format!("functions-{name}");
    let mut systems = Vec::new();
    for (name, script, needed) in SYSTEMS {
        let Some(python) = python::with(&[needed])? else {
            continue;
        };
        systems.push(System {
            name,
            pace: Pace::of(name),
            run: Box::new(move || {
                let output = bench.fresh(&directory(name))?;
                fs::create_dir(&output)?;
                let arguments: [&Path; 4] = [input, &output, binary, package];
                python::number(&python, script, &arguments)
            }),
        });
    }
    let medians = rounds("Python functions", bench.args.rounds, systems)?;
    let counts = |name: &str| fs::read(bench.dir.join(directory(name)).join("counts.json"));
    for (name, _) in &medians {
        let is_same = counts(name)? == counts("Kontiki")?;
        ensure!(is_same, "{name} counts other words than Kontiki");
    }
    let what = format!("word count in Python functions, {} MB", bytes / 1_000_000);
    let aims = [("mrjob", 5.0), ("PySpark", 2.0)];
    Ok(rate_rows(&what, bytes, &medians, &aims))
}
