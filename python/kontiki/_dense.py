"""Distances between dense points and centroids, for `KMeans`.

They come from one matrix product, as |x|^2 + |c|^2 - 2 x.c. The few results for which that has too
few digits are computed again. Nothing is cached, because users change `cluster_centers_` in place.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from ._sparse import CHUNK_VALUES, Floats

Labels = NDArray[np.int32]

# The scores of a chunk stay in the CPU's cache, unless the product would then have few rows.
_CACHED_VALUES, _ROWS_MIN = 1 << 17, 256
# With fewer rows, moving the centroids to their mean would take longer than the product.
_CENTERED_ROWS_MIN = 32
# A squared distance below this share of |x|^2 has lost more than 16 of its 53 bits.
_CANCELLATION = 2.0**-16


def nearest(points: Floats, centers: Floats) -> Labels:
    """The index of each row's nearest centroid."""
    kind = np.result_type(points, centers)
    origin, moved = _centered(centers, len(points), kind)
    labels, is_close = np.zeros(len(points), np.int32), np.empty(len(points), bool)
    # The rounding errors of a sum grow with the square root of its length.
    precision = float(np.finfo(kind).eps) * (8 + points.shape[1] ** 0.5)
    floor = float(np.finfo(kind).tiny) * points.shape[1]
    # A score that overflows leaves its row without a single best centroid.
    with np.errstate(all="ignore"):
        halves = _squares(moved) / 2
        radius = np.sqrt(2 * halves.max())
        for rows in _chunks(points, centers):
            chunk = _moved(points[rows], origin)
            # With a row for each centroid, NumPy finds all minima in one vectorized pass.
            scores = moved @ chunk.T
            scores -= halves[:, None]
            margins = precision * radius * (np.sqrt(_squares(chunk)) + radius) + floor
            near = np.flatnonzero(scores >= scores.max(axis=0) - margins)
            found = near // len(chunk)
            places = near - found * len(chunk)
            labels[rows][places] = found
            is_close[rows] = np.bincount(places, minlength=len(chunk)) != 1
    if is_close.any():
        _settle(points, centers, np.flatnonzero(is_close), labels)
    return labels


def distances(points: Floats, centers: Floats) -> Floats:
    """The distance of each row from each centroid, in the type of the points."""
    origin, moved = _centered(centers, len(points), np.float64)
    lengths = _squares(moved)
    found = np.empty((len(points), len(centers)), points.dtype)
    for rows in _chunks(points, centers):
        chunk = _moved(points[rows], origin).astype(np.float64, copy=False)
        own = _squares(chunk)[:, None]
        squares = chunk @ moved.T
        squares *= -2
        squares += lengths
        squares += own
        at, to = np.divmod(np.flatnonzero(squares < _CANCELLATION * own), len(centers))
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


def _settle(points: Floats, centers: Floats, rows: NDArray[np.intp], labels: Labels) -> None:
    """Labels some rows in `float64`, around an origin that no distant centroid has moved."""
    # A few centroids give as good an origin as all, whose median takes longer than the product.
    origin = np.median(centers[:: -(-len(centers) // 15)].astype(np.float64), axis=0)
    moved = centers - origin
    halves = _squares(moved) / 2
    for some in np.array_split(rows, 1 + len(rows) * max(centers.shape) // CHUNK_VALUES):
        labels[some] = (halves - (points[some] - origin) @ moved.T).argmin(axis=1)


def _centered(centers: Floats, rows: int, kind: Any) -> tuple[Floats | None, Floats]:
    """A new origin, which keeps the digits of distant data, and the centroids relative to it."""
    if rows < _CENTERED_ROWS_MIN:
        return None, centers.astype(kind, copy=False)
    origin = centers.mean(axis=0, dtype=kind)
    return origin, centers - origin


def _moved(points: Floats, origin: Floats | None) -> Floats:
    if origin is None:
        return points
    # NumPy is slow along a short axis.
    moved: Floats = np.subtract(points, origin, order="F" if len(origin) < 16 else "K")
    return moved


def _chunks(points: Floats, centers: Floats) -> list[slice]:
    width = max(centers.shape)
    step = max(_CACHED_VALUES // width, min(_ROWS_MIN, 4 * CHUNK_VALUES // width), 1)
    return [slice(start, start + step) for start in range(0, len(points), step)]


def _squares(points: Floats) -> Floats:
    """The squared length of each row."""
    squares: Floats = np.einsum("ij,ij->i", points, points)
    return squares
