"""TPC-H's queries 1, 3 and 6 as batch jobs. Usage: tpch.py DIRECTORY q1|q3|q6"""

import sys
from typing import Any

import duckdb
import pyarrow as pa
from duckdb import DuckDBPyRelation as Relation

import kontiki


def q1(directory: str, **options: Any) -> pa.Table:
    def partial(lineitem: Relation) -> Relation:
        return duckdb.sql("""
            select l_returnflag, l_linestatus, count(*) n, sum(l_quantity) qty,
                sum(l_discount) disc, sum(l_extendedprice) base,
                sum(l_extendedprice * (1 - l_discount)) net,
                sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)) charge
            from lineitem where l_shipdate <= date '1998-09-02' group by all""")

    def total(sums: Relation) -> Relation:
        return duckdb.sql("""
            select l_returnflag, l_linestatus, sum(qty) sum_qty, sum(base) sum_base_price,
                sum(net) sum_disc_price, sum(charge) sum_charge, sum(qty) / sum(n) avg_qty,
                sum(base) / sum(n) avg_price, sum(disc) / sum(n) avg_disc, sum(n) count_order
            from sums group by all order by all""")

    names = "returnflag linestatus quantity extendedprice discount tax shipdate"
    columns = [f"l_{name}" for name in names.split()]
    path = f"{directory}/lineitem.parquet"
    result = kontiki.mapreduce(
        partial, total, input=path, columns=columns, batches="duckdb", **options
    )
    return result.to_arrow()


def q3(directory: str, **options: Any) -> pa.Table:
    # A small table travels with the function that uses it.
    customer = duckdb.read_parquet(f"{directory}/customer.parquet")
    building = customer.filter("c_mktsegment = 'BUILDING'").select("c_custkey").to_arrow_table()

    def early(orders: Relation, customers: pa.Table = building) -> Relation:
        return duckdb.sql("""
            select o_orderkey orderkey, o_orderdate, o_shippriority
            from orders semi join customers on o_custkey = c_custkey
            where o_orderdate < date '1995-03-15'""")

    def unshipped(lineitem: Relation) -> Relation:
        return duckdb.sql("""
            select l_orderkey orderkey, sum(l_extendedprice * (1 - l_discount)) revenue
            from lineitem where l_shipdate > date '1995-03-15' group by all""")

    def best(orders: Relation, lineitem: Relation) -> Relation:
        return duckdb.sql("""
            select orderkey, sum(revenue) revenue, o_orderdate, o_shippriority
            from lineitem join orders using (orderkey)
            group by all order by 2 desc, 3 limit 10""")

    result = kontiki.mapreduce(
        {"orders": early, "lineitem": unshipped},
        best,
        input={name: f"{directory}/{name}.parquet" for name in ("orders", "lineitem")},
        columns={
            "orders": ["o_orderkey", "o_custkey", "o_orderdate", "o_shippriority"],
            "lineitem": ["l_orderkey", "l_extendedprice", "l_discount", "l_shipdate"],
        },
        partition_by="orderkey",
        batches="duckdb",
        **options,
    )
    return result.to_arrow().sort_by([("revenue", "descending"), ("o_orderdate", "ascending")])[:10]


def q6(directory: str, **options: Any) -> pa.Table:
    def partial(lineitem: Relation) -> Relation:
        return duckdb.sql("""
            select sum(l_extendedprice * l_discount) revenue from lineitem
            where l_shipdate >= date '1994-01-01' and l_shipdate < date '1995-01-01'
                and l_discount between 0.05 and 0.07 and l_quantity < 24""")

    def total(sums: Relation) -> Relation:
        return duckdb.sql("select sum(revenue) revenue from sums")

    columns = ["l_extendedprice", "l_discount", "l_quantity", "l_shipdate"]
    path = f"{directory}/lineitem.parquet"
    result = kontiki.mapreduce(
        partial, total, input=path, columns=columns, batches="duckdb", **options
    )
    return result.to_arrow()


if __name__ == "__main__":
    duckdb.from_arrow({"q1": q1, "q3": q3, "q6": q6}[sys.argv[2]](sys.argv[1])).show()
