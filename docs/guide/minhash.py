"""Removes near-duplicate documents with MinHash. Usage: minhash.py INPUT OUTPUT

The input is a table with a column `text`. Documents are known by their file and row.
"""

import functools
import os
import sys
import zlib
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

import kontiki

# Documents become candidates from a Jaccard similarity of about (1 / BANDS) ** (1 / ROWS), or 0.72.
SHINGLE_WORDS, BANDS, ROWS = 5, 14, 8
BUCKETS = pa.schema({"bucket": pa.uint64(), "id": pa.int64()})
PAIRS = pa.schema({"id": pa.int64(), "first": pa.int64()})
ROW = "minhash_row"


class Buckets:
    """Gives each document one bucket for each band of its signature."""

    def __init__(self) -> None:
        numbers = np.random.default_rng(1).integers(2**64, size=(3, BANDS * ROWS), dtype=np.uint64)
        self.factors, self.offsets, self.weights = numbers | np.uint64(1)

    def __call__(self, documents: pa.Table) -> pa.Table:
        texts = pc.ascii_trim_whitespace(pc.utf8_lower(documents["text"].combine_chunks()))
        words = pc.ascii_split_whitespace(texts)
        is_long = pc.greater_equal(pc.list_value_length(words), SHINGLE_WORDS)
        ids, words = documents["id"].filter(is_long).to_numpy(), words.filter(is_long)
        if not len(ids):
            return BUCKETS.empty_table()
        # Each distinct word of the batch is hashed once.
        coded = words.flatten().dictionary_encode()
        distinct = map(zlib.crc32, coded.dictionary.cast(pa.large_binary()).to_pylist())
        hashes = np.fromiter(distinct, np.uint64)[coded.indices.to_numpy()]
        # The hash of the shingle that starts at a word is a weighted sum of its words' hashes.
        shingles = np.correlate(hashes, self.weights[:SHINGLE_WORDS], "full")[SHINGLE_WORDS - 1 :]
        # Every second range has one document's shingles. Those between span two documents.
        offsets = words.offsets.to_numpy()
        ranges = np.column_stack([offsets[:-1], offsets[1:] - SHINGLE_WORDS + 1]).ravel()
        permuted, minima = np.empty_like(shingles), []
        for factor, offset in zip(self.factors, self.offsets, strict=True):
            np.multiply(shingles, factor, out=permuted)
            permuted += offset
            minima.append(np.minimum.reduceat(permuted, ranges)[::2])
        buckets = (np.column_stack(minima) * self.weights).reshape(-1, ROWS).sum(axis=1)
        return pa.table({"bucket": buckets, "id": np.repeat(ids, BANDS)}, BUCKETS)


class NumberedBuckets:
    """Gives the documents ids in input order, from the id of each file's first row."""

    def __init__(self, firsts: dict[str, int]) -> None:
        self.firsts, self.buckets = firsts, Buckets()

    def __call__(self, path: str, documents: pa.Table) -> pa.Table:
        ids = pc.add(documents[ROW], self.firsts[path])
        return self.buckets(documents.append_column("id", ids))


def pairs(buckets: pa.Table) -> pa.Table:
    """Pairs each document with the first one in its bucket."""
    keys, ids = (column.to_numpy() for column in buckets.sort_by("id").columns)
    _, first, group = np.unique(keys, return_index=True, return_inverse=True)
    found = np.column_stack([ids, ids[first][group]])
    found = np.unique(found[found[:, 0] != found[:, 1]], axis=0)
    return pa.table({"id": found[:, 0], "first": found[:, 1]}, PAIRS)


def duplicates(found: kontiki.Result) -> list[int]:
    """All but the first document of each connected group, by union-find."""
    parents: dict[int, int] = {}

    def root(node: int) -> int:
        while node in parents:
            parents[node] = parents.get(parents[node], parents[node])
            node = parents[node]
        return node

    for row in found.rows():
        first, other = sorted((root(row["first"]), root(row["id"])))
        if first != other:
            parents[other] = first
    return sorted(parents)


def deduplicate(source: Any, output: Any, **options: Any) -> kontiki.Result:
    options |= {"input": source, "with_path": True}
    files = kontiki.mapreduce(lambda path, _: {"path": [path]}, columns="text", **options)
    paths = dict.fromkeys(row["path"] for row in files.rows())
    firsts = {path: number << 40 for number, path in enumerate(paths)}
    found = kontiki.mapreduce(
        functools.partial(NumberedBuckets, firsts),
        pairs,
        output=f"{os.fspath(output)}-pairs",
        overwrite=True,
        columns="text",
        row_number=ROW,
        partition_by="bucket",
        batch_rows=1_000,
        **options,
    )
    dropped = np.array(duplicates(found), np.int64)

    def keep(path: str, documents: pa.Table) -> pa.Table:
        ids = documents[ROW].to_numpy() + firsts[path]
        return documents.filter(~np.isin(ids, dropped)).drop_columns(ROW)

    return kontiki.mapreduce(keep, output=output, row_number=ROW, **options)


if __name__ == "__main__":
    deduplicate(*sys.argv[1:3], verbose=True)
