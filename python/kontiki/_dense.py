"""Distances between dense points and centroids, for `KMeans`.

They come from one matrix product, as |x|^2 + |c|^2 - 2 x.c. The few results for which that has too
few digits are computed again. Nothing is cached, because users change `cluster_centers_` in place.
"""

from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from ._sparse import CHUNK_VALUES, Floats

Labels = NDArray[np.int32]

# The scores of a chunk stay in the CPU's cache, unless the product would then have few rows.
_CACHED_VALUES, _ROWS_MIN = 1 << 18, 1024
# With fewer rows, copying the centroids would take longer than the product.
_CENTERED_ROWS_MIN = 32
# A squared distance below this share of |x|^2 has lost more than 16 of its 53 bits.
_CANCELLATION = 2.0**-16
# Up to this many centroids, indexes and counts are bytes.
_BYTE_MAX = 255


def nearest(points: Floats, centers: Floats) -> Labels:
    """The index of each row's nearest centroid."""
    kind = np.result_type(points, centers)
    labels, is_close = np.zeros(len(points), np.int32), np.empty(len(points), bool)
    # The rounding errors of a sum grow with the square root of its length.
    precision = float(np.finfo(kind).eps) * (8 + points.shape[1] ** 0.5)
    floor = float(np.finfo(kind).tiny) * points.shape[1]
    # A score that overflows leaves its row without a single best centroid.
    with np.errstate(all="ignore"):
        product = _Product(points, centers, kind)
        radius = np.sqrt(product.lengths.max())
        for rows in _chunks(points, centers):
            # With a row for each centroid, NumPy finds all minima in one vectorized pass.
            squares, own = product.by_centroid(points[rows])
            limits = np.sqrt(own)
            limits *= 2 * precision * radius
            limits += 2 * (precision * radius * radius + floor)
            limits += squares.min(axis=0)
            is_close[rows] = _find(squares <= limits, labels[rows]) != 1
    if is_close.any():
        _settle(points, centers, np.flatnonzero(is_close), labels)
    return labels


def distances(points: Floats, centers: Floats) -> Floats:
    """The distance of each row from each centroid, in the type of the points."""
    product = _Product(points, centers, np.float64)
    found = np.empty((len(points), len(centers)), points.dtype)
    for rows in _chunks(points, centers):
        squares, own = product.by_point(points[rows])
        at, to = np.divmod(np.flatnonzero(squares < _CANCELLATION * own[:, None]), len(centers))
        step = max(1, CHUNK_VALUES // points.shape[1])
        for some in (slice(start, start + step) for start in range(0, len(at), step)):
            pairs = points[rows][at[some]], centers[to[some]]
            squares[at[some], to[some]] = _squares(np.subtract(*pairs, dtype=np.float64))
        np.sqrt(squares, out=found[rows], casting="same_kind")
    return found


def squares_to(points: Floats, centers: Floats, labels: Labels) -> Floats:
    """The squared distance of each row from the centroid with its label."""
    chunks = ((points[rows], centers[labels[rows]]) for rows in _chunks(points, centers))
    return np.concatenate([_squares(np.subtract(*it, dtype=np.float64)) for it in chunks])


class _Product:
    """Squared distances from the centroids as a matrix product, in the type `kind`.

    For many rows, both sides move to the centroids' mean, which keeps the digits of distant data.
    Their copies get two more columns, so that the product also adds the squared lengths.
    """

    def __init__(self, points: Floats, centers: Floats, kind: Any) -> None:
        self._origin: Floats | None = None
        if len(points) < _CENTERED_ROWS_MIN:
            self._centers = centers.astype(kind, copy=False)
            self.lengths = _squares(self._centers)
            return
        self._origin = centers.mean(axis=0, dtype=kind)
        self._centers = np.ones((len(centers), centers.shape[1] + 2), kind)
        moved = np.subtract(centers, self._origin, out=self._centers[:, :-2])
        self._centers[:, -2] = self.lengths = _squares(moved)
        moved *= -2
        rows = min(len(points), _chunk_rows(centers))
        # NumPy is slow along a short axis.
        order: Literal["F", "C"] = "F" if centers.shape[1] < 16 else "C"
        self._points = np.ones((rows, centers.shape[1] + 2), kind, order)

    def by_centroid(self, points: Floats) -> tuple[Floats, Floats]:
        """The squared distances less |x|^2, with a row for each centroid, and |x|^2."""
        chunk, own = self._moved(points)
        if self._origin is None:
            return self.lengths[:, None] - 2 * (self._centers @ chunk.T), own
        return self._centers[:, :-1] @ chunk[:, :-1].T, own

    def by_point(self, points: Floats) -> tuple[Floats, Floats]:
        """The squared distances, with a row for each point, and |x|^2."""
        chunk, own = self._moved(points)
        if self._origin is None:
            return self.lengths - 2 * (chunk @ self._centers.T) + own[:, None], own
        chunk[:, -1] = own
        return chunk @ self._centers.T, own

    def _moved(self, points: Floats) -> tuple[Floats, Floats]:
        if self._origin is None:
            chunk = points.astype(self._centers.dtype, copy=False)
            return chunk, _squares(chunk)
        chunk = self._points[: len(points)]
        order: Literal["F", "C"] = "F" if self._points.flags.f_contiguous else "C"
        return chunk, _squares(np.subtract(points, self._origin, out=chunk[:, :-2], order=order))


def _find(is_near: NDArray[np.bool_], labels: Labels) -> NDArray[np.integer]:
    """Labels each column with a row in which it is true, and returns how many such rows it has."""
    count, columns = is_near.shape
    if count > _BYTE_MAX or columns < _CENTERED_ROWS_MIN:
        found, places = np.divmod(np.flatnonzero(is_near), columns)
        labels[places] = found
        return np.bincount(places, minlength=columns)
    flags = is_near.view(np.uint8)
    labels[:] = np.einsum("i,ij->j", np.arange(count, dtype=np.uint8), flags)
    counts: NDArray[np.uint8] = flags.sum(axis=0, dtype=np.uint8)
    return counts


def _settle(points: Floats, centers: Floats, rows: NDArray[np.intp], labels: Labels) -> None:
    """Labels some rows in `float64`, around an origin that no distant centroid has moved."""
    # A few centroids give as good an origin as all, whose median takes longer than the product.
    origin = np.median(centers[:: -(-len(centers) // 15)].astype(np.float64), axis=0)
    moved = centers - origin
    halves = _squares(moved) / 2
    for some in np.array_split(rows, 1 + len(rows) * max(centers.shape) // CHUNK_VALUES):
        labels[some] = (halves - (points[some] - origin) @ moved.T).argmin(axis=1)


def _chunk_rows(centers: Floats) -> int:
    width: int = max(*centers.shape, 8)
    return max(_CACHED_VALUES // width, min(_ROWS_MIN, 4 * CHUNK_VALUES // width), 1)


def _chunks(points: Floats, centers: Floats) -> list[slice]:
    step = _chunk_rows(centers)
    return [slice(start, start + step) for start in range(0, len(points), step)]


def _squares(points: Floats) -> Floats:
    """The squared length of each row."""
    squares: Floats = np.einsum("ij,ij->i", points, points)
    return squares
