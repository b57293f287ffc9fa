"""k-means as a scikit-learn estimator.

The points are written once, in their own type and order, to anonymous in-memory files that the
`kontiki` program reads on all its threads.
"""

import fcntl
import json
import os
import subprocess
import tempfile
import warnings
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from numbers import Integral, Real
from pathlib import Path
from typing import Any, BinaryIO, ClassVar, Literal, NamedTuple, TypeAlias, get_args

import joblib
import numpy as np
from numpy.typing import ArrayLike, NDArray
from scipy.sparse import csr_array, issparse, sparray, spmatrix
from sklearn.base import (
    BaseEstimator,
    ClassNamePrefixFeaturesOutMixin,
    ClusterMixin,
    TransformerMixin,
)
from sklearn.exceptions import ConvergenceWarning
from sklearn.utils import Tags, assert_all_finite, check_array, check_random_state
from sklearn.utils._param_validation import Interval, StrOptions
from sklearn.utils.validation import check_is_fitted, validate_data

from . import _dense, _sparse
from ._program import KontikiError, program
from ._sparse import CHUNK_VALUES, Floats

# Writes to one file are serialized, so large inputs go to several, of at least this many values.
_FILE_VALUES_MIN = 1 << 22

Points: TypeAlias = Floats | csr_array
Input: TypeAlias = ArrayLike | sparray | spmatrix
Seeding = Literal["k-means||", "k-means++", "random"]


class _Fit(NamedTuple):
    summary: dict[str, Any]
    centers: Floats
    labels: NDArray[np.int32]


class KMeans(ClassNamePrefixFeaturesOutMixin, TransformerMixin, ClusterMixin, BaseEstimator):
    """Exact k-means (Lloyd's algorithm). The result does not depend on `n_jobs` or the CPU.

    Parameters
    ----------
    n_clusters : int, default=8
        The number of clusters.
    init : {"k-means||", "k-means++", "random"}, callable or array of shape (n_clusters, n_features)
        The initial centroids. The default, "k-means||", needs the fewest passes over the data.
        `init(X, n_clusters, random_state=random_state)` returns such an array.
    n_init : "auto" or int, default="auto"
        Runs with different seeds, of which the best is kept. "auto" is 10 for "random" and for a
        callable, else 1.
    max_iter : int, default=300
        The maximum number of iterations of one run.
    tol : float, default=1e-4
        A run has converged when the squared movement of its centroids is at most `tol` times the
        mean variance of the features.
    metric : {"euclidean", "cosine"}, default="euclidean"
        With "cosine", samples and centroids are normalized to length 1 (spherical k-means).
    random_state : int, RandomState instance or None, default=None
        Determines the seeding.
    n_jobs : int or None, default=None
        Threads for `fit`. None and -1 mean one for each CPU.
    verbose : int, default=0
        If positive, the iterations and the inertia of each fit are printed.
    copy_x : bool, default=True
        For compatibility with scikit-learn. `X` is never modified.
    algorithm : {"lloyd", "elkan"}, default="lloyd"
        For compatibility with scikit-learn. Both name the same exact result, and distance bounds
        are always used.

    Attributes
    ----------
    cluster_centers_ : ndarray of shape (n_clusters, n_features)
    labels_ : ndarray of shape (n_samples,)
    inertia_ : float
        The weighted sum of squared distances of the samples from their centroids.
    n_iter_ : int
    n_features_in_ : int
    feature_names_in_ : ndarray of shape (n_features_in_,)
        Only if `X` has string column names.
    """

    _parameter_constraints: ClassVar[dict[str, list[Any]]] = {
        "n_clusters": [Interval(Integral, 1, None, closed="left")],
        "init": [StrOptions(set(get_args(Seeding))), callable, "array-like", "sparse matrix"],
        "n_init": [StrOptions({"auto"}), Interval(Integral, 1, None, closed="left")],
        "max_iter": [Interval(Integral, 1, None, closed="left")],
        "tol": [Interval(Real, 0, None, closed="left")],
        "metric": [StrOptions({"euclidean", "cosine"})],
        "random_state": ["random_state"],
        "n_jobs": [None, Integral],
        "verbose": ["verbose"],
        "copy_x": ["boolean"],
        "algorithm": [StrOptions({"lloyd", "elkan"})],
    }

    # For estimators that were pickled before these parameters existed.
    verbose: int = 0
    copy_x: bool = True
    algorithm: str = "lloyd"

    def __init__(
        self,
        n_clusters: int = 8,
        *,
        init: Seeding | Callable[..., Input] | Input = "k-means||",
        n_init: Literal["auto"] | int = "auto",
        max_iter: int = 300,
        tol: float = 1e-4,
        metric: Literal["euclidean", "cosine"] = "euclidean",
        random_state: int | np.random.RandomState | None = None,
        n_jobs: int | None = None,
        verbose: int = 0,
        copy_x: bool = True,
        algorithm: Literal["lloyd", "elkan"] = "lloyd",
    ) -> None:
        self.n_clusters = n_clusters
        self.init = init
        self.n_init = n_init
        self.max_iter = max_iter
        self.tol = tol
        self.metric = metric
        self.random_state = random_state
        self.n_jobs = n_jobs
        self.verbose = verbose
        self.copy_x = copy_x
        self.algorithm = algorithm

    def fit(self, X: Input, y: object = None, sample_weight: ArrayLike | None = None) -> "KMeans":
        """Clusters the rows of `X`, an array, a sparse matrix or a data frame. `y` is ignored."""
        self._validate_params()
        # The program checks every value as it reads it, which saves a pass here.
        points = self._points(X, ensure_all_finite=False)
        rows = points.shape[0]
        if rows < self.n_clusters:
            raise ValueError(f"n_samples={rows} should be >= n_clusters={self.n_clusters}.")
        fits = self._fits(points, _weights(sample_weight, rows))
        summary, centers, labels = min(fits, key=lambda fit: fit.summary["inertia"])

        self.cluster_centers_: Floats = centers
        self.labels_ = labels
        self.inertia_: float = summary["inertia"]
        self.n_iter_: int = summary["iterations"]
        self._n_features_out = self.n_clusters
        if summary["empty"]:
            message = f"{summary['empty']} clusters are empty: X may have duplicate points."
            warnings.warn(message, ConvergenceWarning, stacklevel=2)
        if summary["warning"]:
            warnings.warn(summary["warning"], RuntimeWarning, stacklevel=2)
        return self

    def predict(self, X: Input) -> NDArray[np.int32]:
        """Returns the index of the nearest centroid of each row."""
        points = self._validate(X)
        if issparse(points):
            chunks = _sparse.squared_distances(points, self.cluster_centers_)
            return np.concatenate([it.argmin(axis=1).astype(np.int32) for it in chunks])
        return _dense.nearest(points, self.cluster_centers_)

    def transform(self, X: Input) -> Floats:
        """Returns the Euclidean distance of each row from each centroid."""
        points = self._validate(X)
        if issparse(points):
            chunks = _sparse.squared_distances(points, self.cluster_centers_)
            return np.concatenate([np.sqrt(it).astype(points.dtype) for it in chunks])
        return _dense.distances(points, self.cluster_centers_)

    def score(self, X: Input, y: object = None, sample_weight: ArrayLike | None = None) -> float:
        """Returns the negated inertia of `X`, so that higher is better. `y` is ignored."""
        points = self._validate(X)
        if issparse(points):
            chunks = _sparse.squared_distances(points, self.cluster_centers_)
            squares = [it.min(axis=1) for it in chunks]
        else:
            labels = _dense.nearest(points, self.cluster_centers_)
            squares = [_dense.squares_to(points, self.cluster_centers_, labels)]
        weights = _weights(sample_weight, points.shape[0])
        return -float(np.sum(np.concatenate(squares) * (1 if weights is None else weights)))

    def __sklearn_tags__(self) -> Tags:
        tags = super().__sklearn_tags__()
        tags.transformer_tags.preserves_dtype = ["float64", "float32"]
        tags.input_tags.sparse = True
        return tags

    def _points(self, X: Input, **checks: bool) -> Points:
        types = [np.float64, np.float32]
        points = validate_data(self, X, dtype=types, accept_sparse="csr", **checks)
        return _sparse.canonical(points) if issparse(points) else points

    def _is_plain(self, X: Input) -> bool:
        """Whether validation, which takes longer than one prediction, would return `X` as it is."""
        return (
            type(X) is np.ndarray
            and hasattr(self, "cluster_centers_")
            and not hasattr(self, "feature_names_in_")
            and X.shape[1:] == (getattr(self, "n_features_in_", None),)
            and X.size > 0
            and X.dtype in (np.float32, np.float64)
            and X.flags.c_contiguous
            and bool(np.isfinite(np.vdot(X, X)))
        )

    def _validate(self, X: Input) -> Points:
        if self._is_plain(X):
            points: Points = np.asarray(X)
        else:
            check_is_fitted(self, "cluster_centers_")
            points = self._points(X, reset=False)
        if self.metric != "cosine":
            return points
        if issparse(points):
            return _sparse.normalized(points)
        # scikit-learn's `normalize` skips short vectors.
        norms = np.sqrt(np.einsum("ij,ij->i", points, points, dtype=np.float64))
        unit: Floats = (points / np.where(norms > 0, norms, 1)[:, None]).astype(points.dtype)
        return unit

    def _fits(self, points: Points, weights: Floats | None) -> Iterator[_Fit]:
        """Yields the result of each run of the program."""
        state = check_random_state(self.random_state)
        starts: Iterable[Any] = [self.init]
        if callable(init := self.init):
            count = 10 if self.n_init == "auto" else self.n_init
            starts = (init(points, self.n_clusters, random_state=state) for _ in range(count))
        run = self._fit_sparse if issparse(points) else self._fit_dense
        for start in starts:
            centers = None if isinstance(start, str) else self._centers(start, points.shape[1])
            fit = run(points, weights, centers, self._options(state.randint(2**31 - 1)))
            if self.verbose:
                print(f"{fit.summary['iterations']} iterations, inertia {fit.summary['inertia']}.")
            yield fit

    def _fit_sparse(
        self, points: csr_array, weights: Floats | None, start: Points | None, options: list[str]
    ) -> _Fit:
        columns = points.shape[1]
        start = _sparse.canonical(csr_array((0, columns) if start is None else start))
        used, matrices = _sparse.compact(points, start)
        # The unused columns count in the mean variance.
        options += ["--sparse", f"--tolerance={float(self.tol) * len(used) / columns!r}"]
        with open(_memory_file("X"), "wb") as file:
            _sparse.write(file, matrices, weights)
            path = f"/proc/self/fd/{file.fileno()}"
            summary, encoded, labels = _run(points, [path, *options], [file])
        centers = _sparse.read(encoded, used, columns).astype(points.dtype)
        return _Fit(summary, centers.toarray(), labels)

    def _fit_dense(
        self, points: Floats, weights: Floats | None, start: Any, options: list[str]
    ) -> _Fit:
        count = max(1, min(self._threads(), len(points), points.size // _FILE_VALUES_MIN))
        starts = [len(points) * part // count for part in range(count + 1)]
        with ExitStack() as stack:
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="kontiki-"))
            files = [stack.enter_context(open(_memory_file("X"), "wb")) for _ in range(count)]

            def write(part: int) -> str:
                rows = slice(starts[part], starts[part + 1])
                _write_npy(files[part], points[rows], None if weights is None else weights[rows])
                files[part].flush()
                # The program recognizes the format by the file name, and names it in errors.
                name = f"X[{rows.start}:].npy" if part else "X.npy"
                Path(directory, name).symlink_to(f"/proc/self/fd/{files[part].fileno()}")
                return name

            pool = stack.enter_context(ThreadPoolExecutor(count))
            names = list(pool.map(write, range(count)))
            options.append(f"--tolerance={float(self.tol)!r}")
            if start is not None:
                np.save(Path(directory, "init.npy"), start.toarray() if issparse(start) else start)
            if weights is not None:
                options.append(f"--weight-column={points.shape[1] + 1}")
            summary, encoded, labels = _run(points, [*names, *options], files, directory)
            # Freeing the pages takes a quarter as long as writing them.
            list(pool.map(lambda file: file.close(), files))
        centers = np.frombuffer(encoded, "<f8").reshape(self.n_clusters, -1)
        return _Fit(summary, centers.astype(points.dtype), labels)

    def _centers(self, start: Input, columns: int) -> Points:
        centers = check_array(start, accept_sparse="csr", dtype=np.float64, input_name="init")
        if centers.shape != (expected := (self.n_clusters, columns)):
            raise ValueError(f"init has the shape {centers.shape}; expected {expected}.")
        return centers

    def _threads(self) -> int:
        return int(joblib.effective_n_jobs(-1 if self.n_jobs is None else self.n_jobs))

    def _options(self, seed: int) -> list[str]:
        init, n_init = "init.npy", 1
        if isinstance(self.init, str):
            init, automatic = self.init, 10 if self.init == "random" else 1
            n_init = automatic if self.n_init == "auto" else self.n_init
        return [
            f"--k={self.n_clusters}",
            f"--init={init}",
            f"--n-init={n_init}",
            f"--max-iterations={self.max_iter}",
            f"--seed={seed}",
            f"--threads={self._threads()}",
            *(["--cosine"] if self.metric == "cosine" else []),
        ]


def _run(
    points: Points, arguments: list[str], files: Iterable[BinaryIO], directory: str | None = None
) -> tuple[dict[str, Any], memoryview, NDArray[np.int32]]:
    """Runs the program, and returns its summary, the encoded centroids and the labels."""
    # Not a pipe, through which the labels would pass in small pieces.
    with open(_memory_file("output"), "rb") as file:
        done = subprocess.run(
            [program().absolute(), "kmeans", "in-process", *arguments],
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=subprocess.PIPE,
            pass_fds=[it.fileno() for it in files],
            check=False,
        )
        file.seek(0)
        summary, output = file.readline(), memoryview(file.read())
    message = done.stderr.decode(errors="replace").strip().removeprefix("error: ")
    if done.returncode == 2:
        assert_all_finite(points, estimator_name="KMeans", input_name="X")
        raise ValueError(message)
    if done.returncode != 0:
        raise KontikiError(f"kontiki ended with status {done.returncode}: {message}")
    end = len(output) - 4 * points.shape[0]
    return json.loads(summary), output[:end], np.frombuffer(output[end:], "<i4").astype(np.int32)


def _memory_file(name: str) -> int:
    """An anonymous file whose descriptor is none of the standard streams, which may be closed."""
    first = os.memfd_create(name)
    try:
        return fcntl.fcntl(first, fcntl.F_DUPFD_CLOEXEC, 3)
    finally:
        os.close(first)


def _weights(sample_weight: ArrayLike | None, rows: int) -> Floats | None:
    if sample_weight is None:
        return None
    if isinstance(sample_weight, Real):
        sample_weight = np.full(rows, sample_weight)
    weights: Floats = check_array(
        sample_weight, ensure_2d=False, dtype=np.float64, input_name="sample_weight"
    )
    if weights.shape != (rows,):
        raise ValueError(f"sample_weight has the shape {weights.shape}; expected {(rows,)}.")
    if weights.min() < 0:
        raise ValueError("sample_weight must not be negative.")
    if not weights.any():
        raise ValueError("sample_weight must contain at least one non-zero number.")
    return weights


def _write_npy(file: BinaryIO, points: Floats, weights: Floats | None) -> None:
    """Writes the points, with the weights as one more column, without a full temporary copy."""
    rows, columns = points.shape
    by_columns = weights is None and columns > 1 and points.strides[0] == points.itemsize
    header = {
        "descr": points.dtype.str if weights is None else weights.dtype.str,
        "fortran_order": by_columns,
        "shape": (rows, columns + (weights is not None)),
    }
    np.lib.format.write_array_header_1_0(file, header)
    if by_columns:
        for column in points.T:
            file.write(column.data)
        return
    step = max(1, CHUNK_VALUES // columns)
    for start in range(0, rows, step):
        chunk = points[start : start + step]
        if weights is not None:
            chunk = np.column_stack([chunk, weights[start : start + step]])
        file.write(np.ascontiguousarray(chunk).data)
