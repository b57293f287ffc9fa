"""The sweep of the k-means benchmark: BINARY PACKAGE ROUNDS DIVISOR [PART OF A NAME]...

Prints one JSON line for each row, with median CPU seconds. The peers get one thread, so that none
is charged for threads that spin, and no system uses AVX-512.
"""

import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import faiss
import numpy as np
from sklearn import cluster

# Rows, dimensions and k. Each shape is measured on uniform points and on blobs.
SHAPES = [
    (2_000_000, 2, 2),
    (1_000_000, 2, 64),
    (100_000, 2, 4_096),
    (500_000, 16, 8),
    (50_000, 16, 4_096),
    (200_000, 128, 2),
    (100_000, 128, 256),
    (20_000, 128, 4_096),
    (30_000, 1_536, 2),
    (20_000, 1_536, 32),
    (10_000, 1_536, 1_024),
]
ITERATIONS = 20
# Rows, dimensions and k of `predict` and `transform`.
MODELS = [(200_000, 2, 8), (100_000, 32, 100), (5_000, 768, 1_024)]
# A call is repeated for at least this long.
CALLS_SECONDS_MIN = 0.1
# Rows, dimensions, k and iterations of the whole command.
WHOLE = (500_000, 32, 100, 100)
WHOLE_PEER = """
import sys, numpy as np
from sklearn.cluster import KMeans
x, start = np.load("points.npy"), np.load("start.npy")
model = KMeans(len(start), init=start, n_init=1, max_iter=int(sys.argv[1]), tol=0).fit(x)
np.save("labels.npy", model.labels_)
"""
# Rounding sends the libraries to slightly different local minima.
INERTIA_ERROR_MAX = 0.02

# The libraries read these when they are loaded.
ONE_THREAD = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
ONLY_AVX2 = {
    "OPENBLAS_CORETYPE": "Haswell",
    "FAISS_OPT_LEVEL": "avx2",
    "FAISS_SIMD_LEVEL": "AVX2",
    "NPY_DISABLE_CPU_FEATURES": "X86_V4 AVX512_ICL AVX512_SPR",
}
HAS_AVX512 = "avx512f" in Path("/proc/cpuinfo").read_text()

Seconds = dict[str, float]
Round = Callable[[], Seconds]


def cpu() -> float:
    """The CPU time of this process and of all its descendants that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


def timed(work: Callable[[], Any]) -> tuple[float, Any]:
    begun = cpu()
    found = work()
    return cpu() - begun, found


def make(kind: str, rows: int, dimension: int, k: int) -> tuple[Any, Any]:
    """Points, and k of them as initial centroids."""
    random = np.random.default_rng(3)
    x = random.random((max(rows, 2 * k), dimension), np.float32)
    if kind == "blobs":
        x += 4 * random.standard_normal((k, dimension), np.float32)[random.integers(k, size=len(x))]
    return x, x[:k].copy()


def save(kind: str, rows: int, dimension: int, k: int) -> None:
    x, start = make(kind, rows, dimension, k)
    np.save("points.npy", x)
    np.save("start.npy", start)


def with_kontiki(k: int, iterations: int) -> Any:
    command = [os.environ["KONTIKI_PROGRAM"], "kmeans", "run", "--input=points.npy", f"--k={k}"]
    command += ["--init=start.npy", f"--max-iterations={iterations}", "--tolerance=0"]
    command += ["--isa=avx2"] if HAS_AVX512 else []
    subprocess.run([*command, "--mappers=2", "--output=out"], check=True, stdout=subprocess.DEVNULL)
    return json.loads(Path("out/summary.json").read_text())


def with_sklearn(k: int, iterations: int) -> float:
    model = cluster.KMeans(k, init=np.load("start.npy"), n_init=1, max_iter=iterations, tol=0)
    return float(model.fit(np.load("points.npy")).inertia_)


def with_faiss(k: int, iterations: int) -> None:
    x = np.load("points.npy")
    everything = {"max_points_per_centroid": 1 << 30, "min_points_per_centroid": 1}
    model = faiss.Kmeans(x.shape[1], k, niter=iterations, **everything)
    model.train(x, init_centroids=np.load("start.npy"))
    model.assign(x)


def fits(kind: str, rows: int, dimension: int, k: int) -> Round:
    save(kind, rows, dimension, k)

    def once() -> Seconds:
        ours, summary = timed(partial(with_kontiki, k, ITERATIONS))
        # Kontiki may have converged early.
        theirs, inertia = timed(partial(with_sklearn, k, summary["iterations"]))
        if summary["inertia"] > (1 + INERTIA_ERROR_MAX) * inertia:
            sys.exit(f"the inertia is {summary['inertia']}, and scikit-learn's is {inertia}")
        other, _ = timed(partial(with_faiss, k, summary["iterations"]))
        return {"kontiki": ours, "scikit-learn": theirs, "faiss": other}

    return once


def calls(method: str, count: int, dimension: int, k: int) -> Round:
    import kontiki

    x, start = make("blobs", count, dimension, k)
    kinds = {"kontiki": kontiki.KMeans, "scikit-learn": cluster.KMeans}
    models = {name: it(k, init=start, max_iter=1).fit(start) for name, it in kinds.items()}

    def mean(model: Any) -> float:
        call, done = partial(getattr(model, method), x[-count:]), 0
        call()
        begun = time.process_time()
        while (seconds := time.process_time() - begun) < CALLS_SECONDS_MIN:
            call()
            done += 1
        return seconds / done

    return lambda: {name: mean(model) for name, model in models.items()}


def whole(rows: int, dimension: int, k: int, iterations: int) -> Round:
    save("uniform", rows, dimension, k)

    def once() -> Seconds:
        ours, summary = timed(partial(with_kontiki, k, iterations))
        command = [sys.executable, "-c", WHOLE_PEER, str(summary["iterations"])]
        theirs, _ = timed(partial(subprocess.run, command, check=True))
        return {"kontiki": ours, "scikit-learn": theirs}

    return once


def cases(divisor: int) -> Iterator[tuple[str, str, Callable[[], Round]]]:
    """The group and the name of each row, and a function that prepares its measurement."""
    for rows, dimension, k in SHAPES:
        for kind in ["uniform", "blobs"]:
            name = f"{rows:,} x {dimension:,}, k = {k:,}, {kind}"
            yield "run", name, partial(fits, kind, rows // divisor, dimension, k)
    for rows, dimension, k in MODELS:
        for method, count in [("predict", 1), ("predict", rows), ("transform", rows)]:
            name = f"`{method}` of {count:,} x {dimension:,}, k = {k:,}"
            yield "estimator", name, partial(calls, method, -(-count // divisor), dimension, k)
    rows, dimension, k, iterations = WHOLE
    name = f"{rows:,} x {dimension}, k = {k}, uniform, {iterations} iterations"
    yield "command", name, partial(whole, rows // divisor, dimension, k, iterations)


def main(binary: str, package: str, rounds: str, divisor: str, *parts: str) -> None:
    settings = ONE_THREAD | (ONLY_AVX2 if HAS_AVX512 else {})
    if not settings.items() <= os.environ.items():
        os.execve(sys.executable, sys.orig_argv, os.environ | settings)
    os.environ["KONTIKI_PROGRAM"] = os.path.abspath(binary)
    sys.path.insert(0, os.path.abspath(package))
    with tempfile.TemporaryDirectory(prefix="kmeans-sweep-") as directory:
        os.chdir(directory)
        for group, name, prepare in cases(int(divisor)):
            what = f"{group}: {name}"
            if parts and not any(part in what for part in parts):
                continue
            once = prepare()
            found = [once() for _ in range(int(rounds))]
            seconds = {key: statistics.median(it[key] for it in found) for key in found[0]}
            ours = seconds.pop("kontiki")
            peer = min(seconds, key=seconds.__getitem__)
            line = {"group": group, "what": what, "kontiki": ours, "peer": seconds[peer]}
            print(json.dumps({**line, "peer_name": peer}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
