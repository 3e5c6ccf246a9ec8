"""Tantivy's CPU time for the queries of `cargo xtask bench search`, on the documents in a JSON file."""

import json
import sys
import time

import tantivy

builder = tantivy.SchemaBuilder()
builder.add_text_field("body")
builder.add_text_field("name")
builder.add_text_field("user", tokenizer_name="raw")
builder.add_text_field("category", tokenizer_name="raw", fast=True)
builder.add_unsigned_field("price", indexed=True, fast=True)
index = tantivy.Index(builder.build())
writer = index.writer(heap_size=1_000_000_000, num_threads=1)
with open(sys.argv[1]) as file:
    for body, name, user, category, price in json.load(file):
        document = tantivy.Document(body=body, name=name, user=user, category=category)
        document.add_unsigned("price", int(price))
        writer.add_document(document)
writer.commit()
index.reload()
searcher = index.searcher()


def search(query, **options):
    """The ten best, and the number of all matches."""
    return lambda: searcher.search(index.parse_query(query, ["body", "name"]), 10, count=True, **options)


GROUPS = {"all": {"terms": {"field": "category", "size": 100}, "aggs": {"mean": {"avg": {"field": "price"}}}}}
QUERIES = {
    "common word": search("w5"),
    "five words": search("w5 w8 w13 w21 w34"),
    "top by number": search("*", order_by_field="price"),
    "groups": lambda: searcher.aggregate(tantivy.Query.all_query(), GROUPS),
}
for name, run in QUERIES.items():
    began, times = time.process_time(), 0
    while time.process_time() - began < 1:
        run()
        times += 1
    print(name, (time.process_time() - began) * 1e6 / times)
