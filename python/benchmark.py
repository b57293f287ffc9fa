"""Times the installed package beside scikit-learn and mrjob: the best of alternating runs."""

import argparse
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
from sklearn import cluster
from sklearn.datasets import make_blobs

import kontiki

MRJOB = """
from mrjob.job import MRJob
class Count(MRJob):
    def mapper(self, _, line):
        for word in line.split():
            yield word, 1
    def reducer(self, word, counts):
        yield word, sum(counts)
    combiner = reducer
if __name__ == "__main__":
    Count.run()
"""


def compare(
    title: str, ours: Callable[[], object], theirs: Callable[[], object], runs: int
) -> None:
    best = [float("inf")] * 2
    for _ in range(runs):
        for at, run in enumerate([ours, theirs]):
            start = time.perf_counter()
            run()
            best[at] = min(best[at], time.perf_counter() - start)
    print(f"{title}: {best[0]:.2f} s against {best[1]:.2f} s, {best[1] / best[0]:.1f} x")


def kmeans(k: int, runs: int) -> None:
    points = make_blobs(1_000_000, 32, centers=k, random_state=0)[0].astype(np.float32)
    models = [kontiki.KMeans(k, random_state=0), cluster.KMeans(k, random_state=0)]
    title = f"fit, 1 M x 32, k = {k}, against scikit-learn"
    compare(title, lambda: models[0].fit(points), lambda: models[1].fit(points), runs)
    print("  inertia and iterations:", [(model.inertia_, model.n_iter_) for model in models])


def word_count(megabytes: int, runs: int) -> None:
    def words(line: str) -> Iterator[tuple[str, int]]:
        for word in line.split():
            yield word, 1

    def total(word: str, counts: Iterator[int]) -> Iterator[tuple[str, int]]:
        yield word, sum(counts)

    # Zipf's law over 50,000 words.
    vocabulary = [f"word{rank}" for rank in range(50_000)]
    frequencies = [1 / rank for rank in range(1, 50_001)]
    drawn = random.Random(0).choices(vocabulary, frequencies, k=megabytes * 130_000)
    with tempfile.TemporaryDirectory() as directory:
        text, job = Path(directory, "text.txt"), Path(directory, "count.py")
        text.write_text("\n".join(" ".join(drawn[at : at + 10]) for at in range(0, len(drawn), 10)))
        job.write_text(MRJOB)
        mrjob = [sys.executable, str(job), "--runner=local", "--quiet", str(text)]
        compare(
            f"word count, {text.stat().st_size / 1e6:.0f} MB, against mrjob",
            lambda: kontiki.mapreduce(words, total, combiner=total, input=text),
            lambda: subprocess.run(mrjob, stdout=subprocess.DEVNULL, check=True),
            runs,
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--k", type=int, nargs="*", default=[8, 100])
    parser.add_argument("--megabytes", type=int, default=20)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    for clusters in args.k:
        kmeans(clusters, args.runs)
    if args.megabytes:
        word_count(args.megabytes, args.runs)
