"""`kontiki.KMeans` against scikit-learn's conventions and results."""

import io
import os
import subprocess
import sys
import unittest
from contextlib import redirect_stdout
from itertools import product
from typing import Any
from unittest import mock

import numpy as np
import pandas as pd
from numpy.testing import assert_allclose, assert_array_equal
from scipy import sparse
from scipy.spatial.distance import cdist
from sklearn import cluster
from sklearn.base import clone
from sklearn.datasets import make_blobs
from sklearn.exceptions import ConvergenceWarning
from sklearn.preprocessing import normalize
from sklearn.utils import estimator_checks

from kontiki import KMeans

POINTS = make_blobs(600, 5, centers=4, cluster_std=3, random_state=1)[0]


class Conventions(unittest.TestCase):
    def test_check_estimator(self) -> None:
        # scikit-learn's own KMeans is excused from the same checks.
        checks = [f"check_sample_weight_equivalence_on_{it}_data" for it in ["dense", "sparse"]]
        excused = dict.fromkeys(checks, "seeding is random by row")
        estimator = KMeans(3, n_jobs=1)
        estimator_checks.check_estimator(estimator, expected_failed_checks=excused, on_skip=None)
        estimator_checks.check_dataframe_column_names_consistency("KMeans", estimator)


class Results(unittest.TestCase):
    def test_it_agrees_with_scikit_learn(self) -> None:
        for weights in [None, np.arange(600) % 7 / 3]:
            ours, theirs = (
                kind(4, init=POINTS[:4], tol=0).fit(POINTS, sample_weight=weights)
                for kind in [KMeans, cluster.KMeans]
            )
            assert_array_equal(ours.labels_, theirs.labels_)
            assert_array_equal(ours.predict(POINTS), theirs.labels_)
            assert_allclose(ours.cluster_centers_, theirs.cluster_centers_, atol=1e-5)
            assert_allclose(ours.transform(POINTS), theirs.transform(POINTS), atol=1e-4)
            assert_allclose(ours.inertia_, theirs.inertia_, rtol=1e-6)
            assert_allclose(ours.score(POINTS, sample_weight=weights), -ours.inertia_, rtol=1e-6)

    @mock.patch("kontiki._kmeans._FILE_VALUES_MIN", 1)
    def test_layout_and_threads_do_not_matter(self) -> None:
        expected = KMeans(4, random_state=0, n_jobs=1).fit(POINTS)
        strided = np.repeat(POINTS, 2, axis=1)[:, ::2]
        frame = pd.DataFrame(POINTS, columns=list("abcde"))
        for points in [np.asfortranarray(POINTS), strided, POINTS.tolist(), frame]:
            model = KMeans(4, random_state=0, n_jobs=3).fit(points)
            assert_array_equal(model.cluster_centers_, expected.cluster_centers_)
            assert_array_equal(model.labels_, expected.labels_)

    def test_predictions_keep_the_digits_that_a_matrix_product_loses(self) -> None:
        random = np.random.default_rng(0)
        for kind, offset, outlier in product([np.float32, np.float64], [0, 1e6], [0, 1e9]):
            centers = (offset + random.normal(size=(9, 20))).astype(kind)
            centers[0] += outlier
            # Random points, the centroids themselves, and points that are almost ties.
            ties = (centers[1:] + centers[:-1]) / 2 + random.normal(size=(8, 20)) * 1e-5
            points = np.vstack([offset + random.normal(size=(300, 20)), centers, ties[1:]])
            points = points.astype(kind)
            model = KMeans(9, init=centers, max_iter=1).fit(centers)
            model.cluster_centers_[:] = centers
            exact = cdist(points, centers)
            best = exact.min(axis=1)
            for rows in (slice(None), slice(-12, None), slice(0, 1)):
                chosen = np.take_along_axis(exact[rows], model.predict(points[rows])[:, None], 1)
                assert_allclose(chosen[:, 0], best[rows], rtol=1e-12)
                rtol = 1e-7 if kind is np.float32 else 1e-10
                assert_allclose(model.transform(points[rows]), exact[rows], rtol=rtol)
            assert_allclose(model.score(points), -np.square(best).sum())

    def test_predictions_of_many_chunks_agree_with_plain_distances(self) -> None:
        random = np.random.default_rng(0)
        for k, columns in [(1, 1), (2, 2), (255, 3), (256, 17)]:
            points = random.normal(size=(40_000 if k < 9 else 2_500, columns)).astype(np.float32)
            model = KMeans(k, init=points[:k], max_iter=1).fit(points[:k])
            # Equal centroids tie, and the first one wins.
            model.cluster_centers_[-1] = model.cluster_centers_[0]
            exact = cdist(points, model.cluster_centers_)
            assert_array_equal(model.predict(points), exact.argmin(axis=1))
            assert_allclose(model.transform(points), exact, rtol=1e-7)

    def test_plain_arrays_are_still_validated(self) -> None:
        model = KMeans(4, random_state=0).fit(POINTS)
        cases = [(POINTS[:1] * np.nan, "NaN"), (np.full((1, 5), np.inf), "infinity")]
        cases += [(POINTS[:0], "0 sample"), (POINTS[0], "2D"), (POINTS[:1, :4], "4 features")]
        for points, words in cases:
            with self.assertRaisesRegex(ValueError, words):
                model.predict(points)
        model.fit(pd.DataFrame(POINTS, columns=list("abcde")))
        with self.assertWarnsRegex(UserWarning, "feature names"):
            model.predict(POINTS)

    def test_the_best_start_of_a_callable_is_kept(self) -> None:
        starts = []

        def init(X: Any, n_clusters: int, random_state: np.random.RandomState) -> Any:
            starts.append(X[random_state.permutation(len(X))[:n_clusters]])
            return starts[-1]

        model = KMeans(9, init=init, n_init=3, verbose=1, copy_x=False, algorithm="elkan")
        with redirect_stdout(io.StringIO()) as printed:
            model.set_params(random_state=0).fit(POINTS)
        inertias = [KMeans(9, init=start).fit(POINTS).inertia_ for start in starts]
        self.assertEqual((len(set(inertias)), model.inertia_), (3, min(inertias)))
        self.assertEqual(printed.getvalue().count("inertia"), 3)

    def test_a_pickle_without_the_later_parameters_can_be_cloned_and_fitted(self) -> None:
        model = KMeans(4, random_state=0).fit(POINTS)
        del model.verbose, model.copy_x, model.algorithm
        assert_array_equal(clone(model).fit(POINTS).labels_, model.fit(POINTS).labels_)

    def test_only_this_class_needs_scikit_learn(self) -> None:
        hide = "import sys; sys.modules['sklearn'] = sys.modules['numpy'] = None"
        script = f"{hide}; import kontiki; print(kontiki.mapreduce.__name__); kontiki.KMeans"
        done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
        self.assertEqual(done.stdout, "mapreduce\n")
        self.assertIn("pip install scikit-learn", done.stderr)

    def test_cosine_ignores_length(self) -> None:
        points = np.array([[1, 0.1], [100, 1], [0.1, 1], [1, 100]])
        model = KMeans(2, init=[[1, 0], [0, 1]], metric="cosine").fit(points)
        assert_array_equal(model.labels_, [0, 0, 1, 1])
        assert_array_equal(model.predict([[0.001, 0.002]]), [1])
        short = (points * 1e-10).astype(np.float32)
        assert_allclose(model.transform(short), model.transform(points), atol=1e-5)

    def test_standard_input_may_be_closed(self) -> None:
        saved = os.dup(0)
        os.close(0)
        try:
            assert_array_equal(KMeans(1).fit([[1.0], [3.0]]).cluster_centers_, [[2.0]])
        finally:
            os.dup2(saved, 0)
            os.close(saved)

    def test_bad_values_are_named(self) -> None:
        for value, words in [(np.nan, "contains NaN"), (np.inf, "infinity"), (1e20, "too large")]:
            with self.assertRaisesRegex(ValueError, words):
                KMeans(1).fit([[1.0], [value]])
            with self.assertRaisesRegex(ValueError, words):
                KMeans(1).fit(sparse.csr_array([[1.0], [value]]))


def documents(rows: int, columns: int) -> Any:
    """Rows of 40 words, unsorted and with repetitions. Low columns are frequent."""
    random = np.random.default_rng(0)
    words = (columns ** random.random(rows * 40)).astype(np.int32)
    ends = np.arange(rows + 1, dtype=np.int32) * 40
    return sparse.csr_array((random.random(rows * 40), words, ends), (rows, columns))


class Sparse(unittest.TestCase):
    def test_it_agrees_with_scikit_learn(self) -> None:
        points = documents(500, 100_000)
        points.sum_duplicates()
        start = points[:11].toarray()
        start[3, 0] = 100  # This cluster begins empty.
        for weights, tol in [(None, 0), (1 + np.arange(500) % 7 / 3, 0), (None, 2000)]:
            ours, theirs = (
                kind(11, init=start, tol=tol).fit(points, sample_weight=weights)
                for kind in [KMeans, cluster.KMeans]
            )
            self.assertEqual(ours.n_iter_, theirs.n_iter_)
            assert_array_equal(ours.labels_, theirs.labels_)
            assert_array_equal(ours.predict(points), theirs.labels_)
            assert_allclose(ours.cluster_centers_, theirs.cluster_centers_, atol=1e-10)
            assert_allclose(ours.transform(points), theirs.transform(points), atol=1e-6)
            assert_allclose(ours.inertia_, theirs.inertia_)
            assert_allclose(ours.score(points, sample_weight=weights), -theirs.inertia_)

    def test_the_same_seed_gives_the_clusters_of_dense_input(self) -> None:
        points = documents(300, 50)
        inits: list[Any] = ["k-means++", "random", lambda X, k, **_: X[:k]]
        metrics: list[Any] = ["euclidean", "cosine"]
        for init, metric, weights in product(inits, metrics, [None, np.arange(300) % 7 / 3]):
            model = KMeans(9, init=init, metric=metric, n_init=2, random_state=1)
            dense = clone(model).fit(points.toarray(), sample_weight=weights)
            model.fit(points, sample_weight=weights)
            assert_array_equal(model.labels_, dense.labels_)
            assert_allclose(model.inertia_, dense.inertia_, rtol=1e-6)
            assert_allclose(model.transform(points), dense.transform(points.toarray()), atol=1e-5)
        assert_array_equal(points.indices, documents(300, 50).indices)

    def test_the_default_seeding_spreads_documents_over_the_clusters(self) -> None:
        points = normalize(documents(1000, 100_000).tocoo().tocsr())
        for weights in [None, np.arange(1000) % 3]:
            ours, theirs = (
                kind(8, random_state=0).fit(points, sample_weight=weights)
                for kind in [KMeans, cluster.KMeans]
            )
            self.assertLess(np.bincount(ours.labels_).max(), 500)
            self.assertLess(ours.inertia_, 1.01 * theirs.inertia_)

    def test_threads_do_not_matter_for_a_matrix_too_large_to_be_dense(self) -> None:
        points = documents(5000, 1 << 21)
        one, five = (KMeans(9, max_iter=5, random_state=0, n_jobs=n).fit(points) for n in [1, 5])
        self.assertTrue(np.array_equal(one.cluster_centers_, five.cluster_centers_))
        self.assertEqual(one.inertia_, five.inertia_)
        assert_array_equal(one.labels_, five.labels_)
        assert_array_equal(one.predict(points), five.labels_)

    def test_a_column_far_from_zero_keeps_its_digits(self) -> None:
        points = sparse.csr_array([[1e12, 0], [1e12, 1], [1e12 + 9, 0], [1e12 + 9, 1]])
        model = KMeans(2, init=points[[0, 2]]).fit(points)
        assert_array_equal([model.labels_, model.predict(points)], [[0, 0, 1, 1]] * 2)
        self.assertEqual((model.inertia_, model.score(points)), (1, -1))

    def test_equal_rows_leave_clusters_empty(self) -> None:
        for value in [0, 0.1]:
            points = sparse.csr_array(np.full((7, 3), value))
            with self.assertWarnsRegex(ConvergenceWarning, "2 clusters are empty"):
                model = KMeans(3, tol=0).fit(points)
            self.assertLess(model.n_iter_, 5)
            self.assertAlmostEqual(model.score(points), 0)
