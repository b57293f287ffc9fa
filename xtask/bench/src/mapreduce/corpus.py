"""Slow functions over a corpus, for Kontiki and its peers.

Usage: corpus.py JOB SYSTEM DIRECTORY SIZE PROGRAM. It prints its figures as JSON, and fails if a
result is wrong. SIZE counts documents, or files for the job `corpus`. The system `generate` writes
the input.
"""

import contextlib
import fcntl
import importlib
import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

ROOT = Path(__file__).parents[4]
sys.path[:0] = [str(ROOT / "python"), str(ROOT / "docs/guide")]

Figures = dict[str, float]

WORKERS, FILES, VOCABULARY = 2, 8, 50_000
# The last document of every ten is a copy of the first, with up to 3 % of its words replaced.
GROUP, REPLACED_MAX = 10, 0.03
EMBEDDED_ROWS = 32
# A file of the large corpus has 2 MB.
FILE_ROWS, TEXT_BYTES = 1_000, 2_000


def texts(count: int) -> Iterator[str]:
    """Documents of 100 to 700 words, which follow Zipf's law."""
    random = np.random.default_rng(1)
    syllables = [a + b for a in "bdfghklmnprstv" for b in "aeiou"]
    lengths = random.integers(2, 5, VOCABULARY)
    words = np.array(["".join(random.choice(syllables, n)) for n in lengths], object)
    for at in range(count):
        drawn = (VOCABULARY ** random.random(random.integers(100, 700))).astype(int)
        if at % GROUP == 0:
            original = drawn
        elif at % GROUP == GROUP - 1:
            is_replaced = random.random(len(original)) < random.random() * REPLACED_MAX
            drawn = np.where(is_replaced, random.integers(VOCABULARY, size=len(original)), original)
        yield " ".join(words[drawn])


def generate(job: str, size: int) -> None:
    if job == "embedding" and not Path("tokenizer.json").exists():
        download = importlib.import_module("huggingface_hub").hf_hub_download
        for name in "onnx/model.onnx", "tokenizer.json":
            link = Path(Path(name).name)
            link.unlink(missing_ok=True)
            link.symlink_to(download(importlib.import_module("topics").MODEL, name))
    if Path("in").exists():
        return
    Path("partial").mkdir(exist_ok=True)
    if job == "corpus":
        pool, random = " ".join(texts(2_000)), np.random.default_rng(2)
        for at in range(size):
            starts = random.integers(len(pool) - TEXT_BYTES, size=FILE_ROWS).tolist()
            columns = {
                "id": np.arange(FILE_ROWS) + at * FILE_ROWS,
                "text": [pool[start : start + TEXT_BYTES] for start in starts],
            }
            options = {"compression": "none", "use_dictionary": False}
            pq.write_table(pa.table(columns), f"partial/{at:05}.parquet", **options)
    else:
        table, step = pa.table({"id": range(size), "text": list(texts(size))}), -(-size // FILES)
        for start in range(0, size, step):
            pq.write_table(table[start : start + step], f"partial/{start:09}.parquet")
    os.rename("partial", "in")


def read(output: Path, *columns: str) -> pa.Table:
    files = sorted(output.glob("*.parquet"))
    return pa.concat_tables(pq.read_table(it, columns=list(columns)) for it in files)


def datatrove(output: Path) -> None:
    """Its four stages, with the guide's parameters and as simple a tokenizer."""
    from datatrove.executor.local import LocalPipelineExecutor
    from datatrove.pipeline.dedup import minhash as stages
    from datatrove.pipeline.readers import ParquetReader
    from datatrove.pipeline.writers import ParquetWriter
    from datatrove.utils.text import TextNormConfig
    from datatrove.utils.word_tokenizers import WordTokenizer

    class Whitespace(WordTokenizer):
        def word_tokenize(self, text: str) -> list[str]:
            return text.split()

        sent_tokenize = span_tokenize = word_tokenize

    guide = importlib.import_module("minhash")
    names = "norm_whitespace remove_punctuation norm_unicode_diacritics norm_numbers".split()  # noqa: SIM905
    only_lowercase = TextNormConfig(**dict.fromkeys(names, False))
    config = stages.MinhashConfig(guide.SHINGLE_WORDS, guide.BANDS, guide.ROWS, 1, only_lowercase)
    signatures, pairs, dropped, logs = (str(output.with_name(it)) for it in "abcd")
    reader = ParquetReader("in")
    writer = ParquetWriter(str(output), adapter=lambda _, it: {"id": it.id, "text": it.text})
    pipelines = [
        (WORKERS, [reader, stages.MinhashDedupSignature(signatures, config, Whitespace())]),
        (guide.BANDS, [stages.MinhashDedupBuckets(signatures, pairs, config=config)]),
        (1, [stages.MinhashDedupCluster(pairs, dropped, config)]),
        (WORKERS, [reader, stages.MinhashDedupFilter(dropped), writer]),
    ]
    for at, (tasks, steps) in enumerate(pipelines):
        options = {"logging_dir": f"{logs}/{at}", "start_method": "fork"}
        LocalPipelineExecutor(steps, tasks, min(tasks, WORKERS), **options).run()


def minhash(system: str, size: int, output: Path) -> Figures:
    guide = importlib.import_module("minhash")
    if system == "datatrove":
        importlib.import_module("datatrove.pipeline.dedup.minhash")
    started = time.monotonic()
    if system == "datatrove":
        datatrove(output)
    else:
        guide.deduplicate("in", output, workers=WORKERS)
    seconds = time.monotonic() - started
    dropped = set(range(size)) - set(map(int, read(output, "id")["id"].to_pylist()))
    pairs = {it // GROUP for it in dropped if it % GROUP in (0, GROUP - 1)}
    assert len(pairs) == len(dropped), "a document without a remaining copy was dropped"
    return {"seconds": seconds, "recall": 100 * len(pairs) / (size // GROUP)}


def embed_files(paths: list[Path], output: Path) -> None:
    embed = importlib.import_module("topics").Embed()
    for path in paths:
        batches = pq.read_table(path).to_batches(EMBEDDED_ROWS)
        tables = [vectors(embed(batch)) for batch in batches]
        pq.write_table(pa.concat_tables(tables), output / path.name)


def vectors(result: dict[str, Any]) -> pa.Table:
    matrix = result["v"]
    column = pa.FixedSizeListArray.from_arrays(matrix.ravel(), matrix.shape[1])
    return pa.table({"id": result["id"], "v": column})


def ray_data(output: Path) -> float:
    """The seconds of the job, without starting Ray."""
    ray, directory = importlib.import_module("ray"), os.getcwd()
    paths = [str(ROOT / "python"), str(ROOT / "docs/guide"), str(Path(__file__).parent)]
    os.environ["PYTHONPATH"] = os.pathsep.join(paths)

    class Embed:
        def __init__(self) -> None:
            os.chdir(directory)
            self.embed = importlib.import_module("topics").Embed()
            self.vectors = importlib.import_module("corpus").vectors

        def __call__(self, documents: pa.Table) -> Any:
            actor = pa.repeat(os.getpid(), len(documents))
            return self.vectors(self.embed(documents)).append_column("actor", actor)

    # The path of its sockets must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as temporary:
        # The actors would otherwise leave no logical CPU for reading and writing.
        options = {"num_cpus": WORKERS + 1, "include_dashboard": False}
        ray.init(**options, _node_ip_address="127.0.0.1", _temp_dir=temporary)
        data = importlib.import_module("ray.data")
        started = time.monotonic()
        # Small files would otherwise become one block, which only one actor gets.
        documents = data.read_parquet(os.path.abspath("in")).repartition(FILES)
        actors = data.ActorPoolStrategy(size=WORKERS)
        batches = {"batch_size": EMBEDDED_ROWS, "batch_format": "pyarrow", "num_cpus": 1}
        documents.map_batches(Embed, compute=actors, **batches).write_parquet(str(output))
        seconds = time.monotonic() - started
        ray.shutdown()
    assert len(read(output, "actor")["actor"].unique()) == WORKERS, "an actor was idle"
    return seconds


def embedding(system: str, size: int, output: Path) -> Figures:
    guide = importlib.import_module("topics")
    started = time.monotonic()
    if system == "Ray Data":
        seconds = ray_data(output)
    elif system == "Kontiki":
        options = {"batch_rows": EMBEDDED_ROWS, "files": ["model.onnx", "tokenizer.json"]}
        guide.kontiki.mapreduce(guide.Embed, input="in", output=output, workers=WORKERS, **options)
        seconds = time.monotonic() - started
    else:
        output.mkdir()
        paths = sorted(Path("in").iterdir())
        with multiprocessing.get_context("fork").Pool(WORKERS) as pool:
            pool.starmap(embed_files, [(paths[at::WORKERS], output) for at in range(WORKERS)])
        seconds = time.monotonic() - started
    table = read(output, "id", "v").sort_by("id")
    assert table["id"].to_pylist() == list(range(size))
    found, reference = np.array(table["v"].to_pylist(), np.float32), Path("vectors.npy")
    if not reference.exists():
        np.save(reference, found)
    assert abs(found - np.load(reference)).max() < 1e-4, "the vectors differ"
    return {"seconds": seconds}


def resume(system: str, size: int, output: Path) -> Figures:
    """Kills the driver of MinHash's first job after three quarters of the rows, and reruns it."""
    guide, log = importlib.import_module("minhash"), output.with_name("calls")

    class Logged:
        def __init__(self) -> None:
            self.buckets = guide.Buckets()

        def __call__(self, documents: pa.Table) -> Any:
            task = os.environ["mapreduce_task_partition"]  # noqa: SIM112
            with log.open("a") as file:
                file.write(f"{task} {len(documents)}\n")
            return self.buckets(documents)

    def job(workers: int) -> None:
        reducer, keys = (lambda it: it, "bucket") if system == "shuffle" else (None, None)
        options = {"partition_by": keys, "batch_rows": 100, "workers": workers}
        guide.kontiki.mapreduce(Logged, reducer, input="in", output=output, **options)

    def calls() -> list[tuple[int, ...]]:
        lines = log.read_text().split("\n")[:-1]
        return [tuple(map(int, line.split())) for line in lines]

    log.touch()
    driver = multiprocessing.get_context("fork").Process(target=job, args=[WORKERS])
    driver.start()
    while driver.is_alive() and sum(rows for _, rows in calls()) < size * 3 // 4:
        time.sleep(0.005)
    driver.kill()
    driver.join()
    # The job holds this lock until it has stopped. Its calls until then belong to the first run.
    lock = os.open(output / "_kontiki", os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    os.close(lock)
    assert not (output / "_SUCCESS").exists(), "the job ended before its driver was killed"
    before = calls()
    job(WORKERS + 1)
    first, second = ({task for task, _ in it} for it in (before, calls()[len(before) :]))
    ids = np.sort(read(output, "id")["id"].to_numpy())
    assert np.array_equal(ids, np.repeat(np.arange(size), guide.BANDS))
    subprocess.run([guide.kontiki.program(), "mr", "verify", output], check=True)
    return {"tasks": len(first | second), "started": len(first), "repeated": len(first & second)}


def descendants(process: str) -> Iterator[str]:
    for path in Path(f"/proc/{process}/task").glob("*/children"):
        for child in path.read_text().split():
            yield child
            yield from descendants(child)


def sample(figures: Figures) -> None:
    """Notes the peak memory of each kind of process, and what the coordinator has read."""
    for process in descendants("self"):
        files = (Path(f"/proc/{process}/{it}").read_text() for it in ("cmdline", "status", "io"))
        command, status, io = files
        kind = next((it for it in ("coordinator", "worker") if f"\0{it}\0" in command), "Python")
        if "VmHWM:" in status and "\0run\0" not in command:
            peak = int(status.split("VmHWM:")[1].split()[0]) / 1_024
            figures[kind] = max(figures.get(kind, 0), peak)
            if kind == "coordinator":
                figures["read"] = int(io.split()[1]) / 1e6


def corpus(system: str, size: int, output: Path) -> Figures:
    """A job without a reducer that keeps a quarter of the documents, or one that shuffles them."""
    kontiki, compute = map(importlib.import_module, ("kontiki", "pyarrow.compute"))

    def quarter(documents: pa.Table) -> pa.Table:
        return documents.filter(documents["id"].to_numpy() % 4 == 0)

    def lengths(documents: pa.Table) -> Any:
        return {"id": documents["id"], "bytes": compute.binary_length(documents["text"])}

    figures: Figures = {}
    # The history begins when the job has been planned.
    ended, history = threading.Event(), output / "_kontiki/history.jsonl"

    def watch() -> None:
        while not ended.wait(0.1):
            if "planning" not in figures and history.exists():
                figures["planning"] = time.monotonic() - started
            # A process may end meanwhile. Its peak is in the earlier samples.
            with contextlib.suppress(OSError):
                sample(figures)

    reducer, keys = (lengths, "id") if system == "shuffle" else (None, None)
    started = time.monotonic()
    threading.Thread(target=watch, daemon=True).start()
    options = {"batches": True, "partition_by": keys, "workers": WORKERS}
    kontiki.mapreduce(quarter, reducer, input="in", output=output, **options)
    figures["seconds"] = time.monotonic() - started
    ended.set()
    ids = np.sort(read(output, "id")["id"].to_numpy())
    assert np.array_equal(ids, np.arange(0, size * FILE_ROWS, 4))
    return figures | {"input": sum(it.stat().st_size for it in Path("in").iterdir()) / 1e6}


def main(job: str, system: str, directory: str, size: str, program: str) -> Figures:
    os.environ["KONTIKI_PROGRAM"] = os.path.abspath(program)
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:WORKERS])
    os.makedirs(directory, exist_ok=True)
    os.chdir(directory)
    if system == "generate":
        generate(job, int(size))
        return {}
    run = {"minhash": minhash, "embedding": embedding, "resume": resume, "corpus": corpus}[job]
    with tempfile.TemporaryDirectory(dir=Path.cwd()) as scratch:
        return run(system, int(size), Path(scratch, "out"))


if __name__ == "__main__":
    print(json.dumps(main(*sys.argv[1:])))
