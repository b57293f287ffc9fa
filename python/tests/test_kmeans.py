"""`kontiki.KMeans` against scikit-learn's conventions and results."""

import io
import os
import subprocess
import sys
import unittest
from contextlib import redirect_stdout
from typing import Any
from unittest import mock

import numpy as np
import pandas as pd
from numpy.testing import assert_allclose, assert_array_equal
from sklearn import cluster
from sklearn.base import clone
from sklearn.datasets import make_blobs
from sklearn.utils import estimator_checks

from kontiki import KMeans

POINTS = make_blobs(600, 5, centers=4, cluster_std=3, random_state=1)[0]


class Conventions(unittest.TestCase):
    def test_check_estimator(self) -> None:
        # scikit-learn's own KMeans is excused from the same check.
        excused = {"check_sample_weight_equivalence_on_dense_data": "seeding is random by row"}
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
