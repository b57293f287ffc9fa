"""What the k-means benchmark compares with: one command, one JSON line.

make POINTS START ROWS DIMENSION K SPREAD csv|-   writes f32 points and K of their rows as .npy
sklearn|faiss POINTS START ITERATIONS       times fits; sklearn-whole and faiss-whole do one fit
spark POINTS.csv K ITERATIONS               times Spark's, from starts of its own
fit BINARY PACKAGE blobs|sparse ROWS K ROUNDS   times both estimators, in turns
exactness BINARY PACKAGE                    compares inertias with scikit-learn's in f64
"""

import json
import os
import statistics
import sys
import time
from typing import Any


def make(points, start, rows, dimension, k, spread, text):
    import numpy as np

    random = np.random.RandomState(3)
    rows, dimension, k = int(rows), int(dimension), int(k)
    places = random.uniform(-10, 10, (k, dimension))
    if spread == "uniform":
        x = random.uniform(0, 1, (rows, dimension))
    elif spread == "embeddings":
        topics = random.standard_normal((5000, dimension))
        x = 0.7 * topics[random.randint(5000, size=rows)]
        x += random.standard_normal((rows, dimension))
        x *= np.arange(1, dimension + 1) ** -0.4
        x = x @ np.linalg.qr(random.standard_normal((dimension, dimension)))[0]
        x /= np.linalg.norm(x, axis=1, keepdims=True)
    else:
        noise = random.standard_normal((rows, dimension)) * float(spread)
        x = places[random.randint(k, size=rows)] + noise
    x = x.astype(np.float32)
    np.save(points, x)
    if text == "csv":
        np.savetxt(points.replace(".npy", ".csv"), x, fmt="%.6f", delimiter=",")
    np.save(start, x[random.choice(rows, k, replace=False)])
    return {}


def timed(work):
    begun = time.perf_counter()
    found = work()
    return time.perf_counter() - begun, found


def with_sklearn(x, start, iterations):
    from sklearn.cluster import KMeans

    model = KMeans(len(start), init=start, n_init=1, max_iter=iterations, tol=0)
    seconds, found = timed(lambda: model.fit(x))
    return seconds, found.inertia_, found.n_iter_


def with_faiss(x, start, iterations):
    import faiss

    everything = dict(max_points_per_centroid=1 << 30, min_points_per_centroid=1)
    model = faiss.Kmeans(x.shape[1], len(start), niter=iterations, **everything)
    seconds, _ = timed(lambda: model.train(x, init_centroids=start))
    return seconds, model, iterations


def fits(how, points, start, iterations, whole):
    import numpy as np

    x, start, iterations = np.load(points), np.load(start), int(iterations)
    run = with_sklearn if how == "sklearn" else with_faiss
    if not whole:
        run(x, start, 1)
        short, _, few = run(x, start, 2)
    seconds, found, many = run(x, start, iterations)
    if how == "faiss":
        distances, _ = found.assign(x)
        found = float(np.sum(distances, dtype=np.float64))
    line = {"seconds": seconds, "inertia": float(found), "iterations": int(many)}
    if not whole and many > few:
        line["marginal"] = (seconds - short) / (many - few)
    return line


def spark(points, k, iterations):
    from pyspark.ml.clustering import KMeans
    from pyspark.ml.feature import VectorAssembler
    from pyspark.sql import SparkSession

    builder = SparkSession.builder.master("local[2]").config("spark.driver.memory", "6g")
    session = builder.config("spark.ui.enabled", "false").getOrCreate()
    session.sparkContext.setLogLevel("ERROR")
    table = session.read.csv(points, inferSchema=False)
    columns = [table[name].cast("double").alias(name) for name in table.columns]
    vectors = VectorAssembler(inputCols=table.columns, outputCol="features")
    data = vectors.transform(table.select(columns)).select("features").cache()
    data.count()

    def fit(count):
        model = KMeans(k=int(k), maxIter=count, tol=0.0, initMode="random", seed=1)
        return timed(lambda: model.fit(data))[0]

    fit(1)
    short, many = fit(2), int(iterations)
    seconds = fit(many)
    session.stop()
    return {"seconds": seconds, "marginal": (seconds - short) / (many - 2)}


def documents(rows: int) -> Any:
    import numpy as np
    from scipy.sparse import csr_matrix
    from sklearn.feature_extraction.text import TfidfTransformer

    random, columns, length = np.random.RandomState(3), 200_000, 150
    ranks = (columns ** random.rand(rows, length)).astype(int)
    # A fifth of the words come from the topic's own ranking.
    shifts = 1000 * random.randint(1, 51, (rows, 1)) * (random.rand(rows, length) < 0.2)
    words = random.permutation(columns)[(ranks + shifts) % columns].ravel()
    places = (np.repeat(np.arange(rows), length), words)
    counts = csr_matrix((np.ones(len(words)), places), (rows, columns))
    return TfidfTransformer().fit_transform(counts)


def estimators(
    binary: str, package: str, kind: str, rows: str, k: str, rounds: str
) -> dict[str, object]:
    os.environ["KONTIKI_PROGRAM"] = binary
    sys.path.insert(0, package)
    import kontiki
    from sklearn import cluster, datasets

    if kind == "sparse":
        x = documents(int(rows))
    else:
        x = datasets.make_blobs(int(rows), 32, centers=int(k), random_state=0)[0].astype("float32")
    runs: dict[str, list[tuple[float, float]]] = {"kontiki": [], "sklearn": []}
    for seed in range(int(rounds)):
        for name, estimator in zip(runs, [kontiki.KMeans, cluster.KMeans]):
            estimator(2).fit(x[:1000])
            seconds, model = timed(lambda: estimator(int(k), random_state=seed).fit(x))
            runs[name].append((seconds, float(model.inertia_)))
    return {
        name: dict(zip(["seconds", "inertia"], map(statistics.median, zip(*found))))
        for name, found in runs.items()
    }


def exactness(binary: str, package: str) -> dict[str, float]:
    os.environ["KONTIKI_PROGRAM"] = binary
    sys.path.insert(0, package)
    import kontiki
    from sklearn import datasets

    x = datasets.make_blobs(1_000_000, 16, centers=64, cluster_std=5, random_state=0)[0]
    x, iterations = x.astype("float32"), 20
    start = x[:64].copy()
    ours = kontiki.KMeans(64, init=start, n_init=1, max_iter=iterations, tol=0).fit(x)
    distances, _ = with_faiss(x, start, iterations)[1].assign(x)
    return {
        "sklearn f64": with_sklearn(x.astype("float64"), start.astype("float64"), iterations)[1],
        "kontiki": float(ours.inertia_),
        "sklearn f32": with_sklearn(x, start, iterations)[1],
        "faiss": float(distances.sum(dtype="float64")),
    }


def main(command, *rest):
    if command == "exactness":
        return exactness(*rest)
    if command == "fit":
        return estimators(*rest)
    if command == "make":
        return make(*rest)
    if command == "spark":
        return spark(*rest)
    how, _, whole = command.partition("-")
    return fits(how, *rest, whole == "whole")


print(json.dumps(main(*sys.argv[1:])))
