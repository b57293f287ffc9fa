"""Sparse matrices for `KMeans`. No function here makes the points dense."""

from collections.abc import Iterator
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray
from scipy.sparse import csr_array

Floats = NDArray[np.floating[Any]]
Indexes = NDArray[np.integer[Any]]

# Values that are converted or compared at a time, to bound temporary arrays.
CHUNK_VALUES = 1 << 20
# If |x|^2 + |c|^2 - 2 x.c is below this share of its terms, fewer than 16 of its bits are left.
_CANCELLATION = 2.0**-36


def canonical(points: csr_array) -> csr_array:
    """The matrix with ascending, distinct columns in each row. The original is not modified."""
    if not points.has_canonical_format:
        points = points.copy()
        points.sum_duplicates()
    return points


def normalized(points: csr_array) -> csr_array:
    """The rows scaled to length 1. A row of zeros stays as it is."""
    lengths = np.sqrt(_squares(points))
    divisors = np.repeat(np.where(lengths > 0, lengths, 1), np.diff(points.indptr))
    return _with_values(points, (points.data / divisors).astype(points.dtype))


def compact(*matrices: csr_array) -> tuple[Indexes, list[csr_array]]:
    """The columns that any of the matrices uses, and the matrices without the other columns."""
    is_used = np.zeros(matrices[0].shape[1], bool)
    for matrix in matrices:
        is_used[matrix.indices] = True
    used = np.flatnonzero(is_used)
    if len(used) == len(is_used):
        return used, list(matrices)
    places = np.empty(len(is_used), matrices[0].indices.dtype)
    places[used] = np.arange(len(used))
    return used, [
        csr_array((it.data, places[it.indices], it.indptr), (it.shape[0], len(used)))
        for it in matrices
    ]


def write(file: BinaryIO, matrices: list[csr_array], weights: Floats | None) -> None:
    """Writes the program's input: each matrix's rows, row ends, columns and values; the weights."""
    arrays = []
    for it in matrices:
        arrays += [([it.shape[0]], "<u8"), (it.indptr[1:], "<u8")]
        arrays += [(it.indices[: it.nnz], "<u4"), (it.data[: it.nnz], "<f8")]
    for values, kind in [*arrays, ([] if weights is None else weights, "<f8")]:
        for start in range(0, len(values), CHUNK_VALUES):
            file.write(np.ascontiguousarray(values[start : start + CHUNK_VALUES], kind).data)
    file.flush()


def read(encoded: memoryview, used: Indexes, columns: int) -> csr_array:
    """Reads a matrix of the program's output, and puts its columns back into their places."""
    rows = int.from_bytes(encoded[:8], "little")
    ends = np.frombuffer(encoded, "<i8", rows, 8)
    indices = np.frombuffer(encoded, "<u4", ends[-1], 8 + ends.nbytes)
    values = np.frombuffer(encoded, "<f8", ends[-1], 8 + ends.nbytes + indices.nbytes)
    return csr_array((values, used[indices], np.append(0, ends)), (rows, columns))


def squared_distances(points: csr_array, centers: Floats) -> Iterator[Floats]:
    """Yields the squared distances from all centres, for one chunk of rows after another."""
    used, (narrow,) = compact(points)
    table = np.ascontiguousarray(centers.T[used], np.float64)
    lengths = np.einsum("ij,ij->i", centers, centers, dtype=np.float64)
    step = max(1, CHUNK_VALUES // len(centers))
    for start in range(0, points.shape[0], step):
        chunk = narrow[start : start + step]
        terms = _squares(chunk)[:, None] + lengths
        squares = terms - 2 * (chunk @ table)
        is_imprecise = squares < _CANCELLATION * terms
        for at in np.flatnonzero(is_imprecise.any(axis=0)):
            center = csr_array(centers[[at]], dtype=np.float64)
            rows = np.flatnonzero(is_imprecise[:, at])
            for some in np.array_split(rows, 1 + len(rows) * center.nnz // CHUNK_VALUES):
                squares[some, at] = _squares(points[start + some] - center[np.zeros_like(some)])
        yield squares


def _squares(points: csr_array) -> Floats:
    """The squared length of each row."""
    return np.ravel(_with_values(points, np.square(points.data, dtype=np.float64)).sum(axis=1))


def _with_values(points: csr_array, values: Floats) -> csr_array:
    return csr_array((values, points.indices, points.indptr), points.shape)
