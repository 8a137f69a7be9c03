import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
pa.set_cpu_count(3)
print(pa.cpu_count())
layout = pa.schema({"bird": pa.dictionary(pa.int8(), pa.string()), "seen": pa.int32()}, {"place": "marsh"})
counts = pa.table({"bird": ["tern", "gull", "tern"], "seen": [4, None, 9]}, layout)
many = pc.field("seen") > 5
tail = counts.slice(1)
pq.write_table(tail, "birds.parquet")
print(pq.read_table("birds.parquet", filters=many), tail.schema)
