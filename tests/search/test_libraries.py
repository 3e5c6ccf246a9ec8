"""Unmodified libraries that build on search, against the node in REDIS_URL."""

import os
import time
import unittest
import zlib
from typing import TypedDict

import numpy as np
import redis
from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisChatMessageHistory, RedisSemanticCache, RedisVectorStore
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from redis_om import Field, HashModel, JsonModel, Migrator
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.query.filter import Num, Tag
from redisvl.utils.vectorize import CustomVectorizer

URL = os.environ["REDIS_URL"]
DIMENSIONS = 256
QUESTION = "what is the capital city of france"
SIMILAR = "what is the capital city of france please"
OTHER = "bake sourdough bread"


def embed(text, **_):
    """A bag of words: texts that share most words are near."""
    vector = np.zeros(DIMENSIONS)
    for word in text.lower().split():
        vector[zlib.crc32(word.encode()) % DIMENSIONS] += 1
    return (vector / np.linalg.norm(vector)).tolist()


class Words(Embeddings):
    def embed_query(self, text):
        return embed(text)

    def embed_documents(self, texts):
        return [embed(text) for text in texts]


class Count(TypedDict):
    count: int


class Book(JsonModel, index=True):
    title: str = Field(index=True)
    year: int = Field(index=True, sortable=True)
    blurb: str = Field(index=True, full_text_search=True)
    tags: list[str] = Field(index=True)


class Shelf(HashModel, index=True):
    room: str = Field(index=True)


class Libraries(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(redis.Redis.from_url(URL))
        self.client.flushall()

    def test_redisvl_semantic_cache(self):
        # By default redis-py speaks RESP3, and returns the objects that RedisVL needs.
        for protocol in {"protocol": 2}, {}:
            options = {
                "redis_client": self.enterContext(redis.Redis.from_url(URL, **protocol)),
                "vectorizer": CustomVectorizer(embed),
                "filterable_fields": [{"name": "user", "type": "tag"}],
            }
            SemanticCache("llm", **options).store(QUESTION, "Paris", filters={"user": "a-b"})
            # The second one compares its schema with FT.INFO.
            cache = SemanticCache("llm", **options)
            hits = cache.check(SIMILAR, filter_expression=Tag("user") == "a-b")
            self.assertEqual([hit["response"] for hit in hits], ["Paris"])
            self.assertEqual(cache.check(SIMILAR, filter_expression=Tag("user") == "c"), [])
            cache.store(OTHER, "slowly", ttl=1)
            time.sleep(1.05)
            self.assertEqual(cache.check(OTHER), [])
            cache.delete()
            self.assertEqual(self.client.dbsize(), 0)

    def test_redisvl_semantic_router(self):
        routes = [Route(name="geography", references=[QUESTION]), Route(name="food", references=[OTHER])]
        router = SemanticRouter("topics", routes, vectorizer=CustomVectorizer(embed), redis_url=URL)
        found = [router(text).name for text in (SIMILAR, OTHER, "unrelated")]
        self.assertEqual(found, ["geography", "food", None])

    def test_langchain_vector_store(self):
        fields = [{"name": "kind", "type": "tag"}, {"name": "n", "type": "numeric"}]
        for name, algorithm in ("lc", "FLAT"), ("my-docs", "HNSW"):
            store = RedisVectorStore(
                Words(), index_name=name, redis_url=URL, metadata_schema=fields, indexing_algorithm=algorithm
            )
            store.add_texts([QUESTION, OTHER], [{"kind": "y", "n": 1}, {"kind": "z", "n": 2}])
            self.assertEqual([it.page_content for it in store.similarity_search(SIMILAR)], [QUESTION, OTHER])
            filtered = store.similarity_search(SIMILAR, filter=(Tag("kind") != "y") & (Num("n") > 0))
            self.assertEqual([it.page_content for it in filtered], [OTHER])

    def test_langchain_semantic_cache(self):
        cache = RedisSemanticCache(Words(), redis_url=URL)
        cache.update(QUESTION, "model", [Generation(text="Paris")])
        self.assertEqual(cache.lookup(SIMILAR, "model")[0].text, "Paris")
        self.assertIsNone(cache.lookup(OTHER, "model"))

    def test_langchain_history(self):
        history = RedisChatMessageHistory("a-1", redis_url=URL)
        RedisChatMessageHistory("b", redis_url=URL).add_user_message("hello elsewhere")
        history.add_user_message("hello world")
        history.add_ai_message("goodbye")
        self.assertEqual([it.content for it in history.messages], ["hello world", "goodbye"])
        self.assertEqual([it["content"] for it in history.search_messages("hello")], ["hello world"])
        history.clear()
        self.assertEqual(history.messages, [])

    def test_langgraph_saver(self):
        saver = self.enterContext(RedisSaver.from_conn_string(URL))
        saver.setup()
        builder = StateGraph(Count).add_node("add", lambda state: {"count": state["count"] + 1})
        graph = builder.add_edge(START, "add").compile(checkpointer=saver)
        thread = {"configurable": {"thread_id": "t-1"}}
        graph.invoke({"count": 1}, thread)
        self.assertEqual(graph.get_state(thread).values, {"count": 2})
        self.assertEqual([it.values.get("count") for it in graph.get_state_history(thread)], [2, 1, None])
        saver.delete_thread("t-1")
        self.assertEqual(list(saver.list(thread)), [])

    def test_langgraph_store(self):
        index = {"dims": DIMENSIONS, "embed": Words(), "fields": ["text"]}
        store = self.enterContext(RedisStore.from_conn_string(URL, index=index))
        store.setup()
        store.put(("users", "u1", "old"), "k", {"text": OTHER})
        for text in "first", QUESTION:
            store.put(("users", "u1"), "k", {"text": text})
            self.assertEqual(store.get(("users", "u1"), "k").value, {"text": text})
        found = store.search(("users",), query=SIMILAR)
        self.assertEqual([it.value["text"] for it in found], [QUESTION, OTHER])
        store.delete(("users", "u1"), "k")
        self.assertEqual(store.list_namespaces(), [("users", "u1", "old")])

    def test_redis_om(self):
        Migrator().run()
        Book(title="Red Sky", year=1999, blurb="running far", tags=["a", "b"]).save()
        Book(title="Blue", year=2010, blurb="sitting still", tags=["b"]).save()
        for condition, years in [
            (Book.title == "Red Sky", [1999]),
            ((Book.year > 2000) | (Book.tags << ["a"]), [1999, 2010]),
            (~(Book.title == "Blue") & (Book.year < 2020), [1999]),
            (Book.title.startswith("Bl"), [2010]),
            (Book.title.contains("lu"), [2010]),
            (Book.blurb % "run", [1999]),
        ]:
            self.assertEqual([it.year for it in Book.find(condition).sort_by("year").all()], years)
        shelf = Shelf(room="hall").save()
        self.assertEqual(Shelf.find(Shelf.room == "hall").first().pk, shelf.pk)

    def test_litellm_semantic_cache(self):
        # Otherwise the import fetches a list of prices.
        os.environ["LITELLM_LOCAL_MODEL_COST_MAP"] = "True"
        import litellm

        class Local(litellm.CustomLLM):
            def embedding(self, *_, **options):
                data = [{"embedding": embed("".join(options["input"])), "index": 0, "object": "embedding"}]
                return litellm.EmbeddingResponse(data=data)

        def ask(text, answer):
            messages = [{"role": "user", "content": text}]
            return litellm.completion("local/chat", messages, mock_response=answer).choices[0].message.content

        litellm.custom_provider_map = [{"provider": "local", "custom_handler": Local()}]
        litellm.cache = litellm.Cache(
            type="redis-semantic",
            redis_url=URL,
            similarity_threshold=0.85,
            redis_semantic_cache_embedding_model="local/words",
        )
        answers = [ask(QUESTION, "Paris"), ask(SIMILAR, "not cached"), ask(OTHER, "slowly")]
        self.assertEqual(answers, ["Paris", "Paris", "slowly"])
