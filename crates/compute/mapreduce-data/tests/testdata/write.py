"""Writes the Parquet files in this directory. Needs pyarrow."""

from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq

NS = 1709632800123456789
stamp = pa.timestamp("ns")
nested = pa.struct([("at", pa.list_(stamp)), ("by", pa.map_(pa.string(), stamp))])
types = {
    "ns": pa.array([NS], stamp),
    "utc": pa.array([NS], pa.timestamp("ns", "UTC")),
    "local": pa.array([NS // 10**9 * 10**6], pa.timestamp("us")),
    "clock": pa.array([36000 * 10**9 + 1], pa.time64("ns")),
    "floats": [[float("nan"), float("inf"), float("-inf")]],
    "whole": pa.array([Decimal(12)], pa.decimal128(9, 0)),
    "cents": pa.array([Decimal("-0.50")], pa.decimal128(9, 2)),
    "id": pa.array([bytes(range(16))], pa.uuid()),
    "nested": pa.array([{"at": [NS], "by": [("k", NS)]}], nested),
}
pq.write_table(pa.table(types), "types.parquet", store_schema=False)
names = pa.table({"id": [1, 2, 3], "name": ["Ann", "Bob", "Cy"]})
pq.write_table(names, "names.parquet", compression="brotli", store_schema=False)
pq.ParquetWriter("empty.parquet", names.schema, store_schema=False).close()
for unit, per_ms in ("ms", 1), ("ns", 10**6):
    at = pa.array([NS // 10**6 * per_ms, 1], pa.timestamp(unit, "UTC"))
    pq.write_table(pa.table({"at": at}), f"times-{unit}.parquet", store_schema=False)
at = pa.array([NS, NS + 1, None], pa.timestamp("ns"))
old = pa.table({"at": at, "all": pa.array([[-1], [], None], pa.list_(at.type))})
pq.write_table(old, "int96.parquet", use_deprecated_int96_timestamps=True, store_schema=False)
