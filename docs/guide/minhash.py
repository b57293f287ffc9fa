"""Removes near-duplicate documents with MinHash. Usage: minhash.py INPUT OUTPUT

The input is a table with a unique integer `id` and a `text`.
"""

import os
import sys
import zlib
from typing import Any

import numpy as np
import pyarrow as pa

import kontiki

# Documents become candidates from a Jaccard similarity of about (1 / BANDS) ** (1 / ROWS), or 0.72.
SHINGLE_WORDS, BANDS, ROWS = 5, 14, 8
BUCKETS = pa.schema({"bucket": pa.uint64(), "id": pa.int64()})
PAIRS = pa.schema({"id": pa.int64(), "first": pa.int64()})


class Buckets:
    """Gives each document one bucket for each band of its signature."""

    def __init__(self) -> None:
        numbers = np.random.default_rng(1).integers(2**64, size=(3, BANDS * ROWS), dtype=np.uint64)
        self.factors, self.offsets, self.weights = numbers | np.uint64(1)

    def __call__(self, documents: pa.Table) -> pa.Table:
        ids, signatures = [], []
        for document in documents.to_pylist():
            words = (document["text"] or "").lower().encode().split()
            if len(words) >= SHINGLE_WORDS:
                hashes = np.fromiter(map(zlib.crc32, words), np.uint64)
                # Each shingle's hash is a weighted sum of the hashes of its words.
                shingles = np.correlate(hashes, self.weights[:SHINGLE_WORDS])
                permuted = np.multiply.outer(shingles, self.factors)
                permuted += self.offsets
                signatures.append(permuted.min(axis=0) * self.weights)
                ids.append(document["id"])
        buckets = np.array(signatures, np.uint64).reshape(-1, ROWS).sum(axis=1)
        return pa.table({"bucket": buckets, "id": np.repeat(ids, BANDS)}, BUCKETS)


def pairs(buckets: pa.Table) -> pa.Table:
    """Pairs each document with the first one in its bucket."""
    first: dict[int, int] = {}
    found = set()
    for row in buckets.sort_by("id").to_pylist():
        if first.setdefault(row["bucket"], row["id"]) != row["id"]:
            found.add((row["id"], first[row["bucket"]]))
    return pa.Table.from_pylist([{"id": a, "first": b} for a, b in sorted(found)], PAIRS)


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
    found = kontiki.mapreduce(
        Buckets,
        pairs,
        input=source,
        output=f"{os.fspath(output)}-pairs",
        overwrite=True,
        columns=["id", "text"],
        partition_by="bucket",
        batch_rows=1_000,
        **options,
    )
    dropped = np.array(duplicates(found), np.int64)

    def keep(documents: pa.Table) -> pa.Table:
        return documents.filter(~np.isin(documents["id"].to_numpy(), dropped))

    return kontiki.mapreduce(keep, input=source, output=output, batches=True, **options)


if __name__ == "__main__":
    deduplicate(*sys.argv[1:3], verbose=True)
