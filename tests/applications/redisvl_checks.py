"""redisvl's cache, histories, router and aggregations, and the code of docs/use/search.md."""

import contextlib
import io
import re
import unittest
from pathlib import Path

from checking import main, until, url
from embedding import DIMENSIONS, embed
from redis import Redis
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import AggregateHybridQuery, CountQuery
from redisvl.query.filter import Num, Tag
from redisvl.utils.vectorize import CustomVectorizer

PAGE = Path(__file__).parents[2] / "docs" / "use" / "search.md"
PAGE_URL = "redis://127.0.0.1:6379"
vectorizer = CustomVectorizer(embed)


def column(rows, name):
    return [row[name] for row in rows]


class Resp3(unittest.TestCase):
    # redis-py speaks RESP3 by default. Asking for it would also turn off the parsing of replies that redisvl needs.
    protocol: int | None = None

    def setUp(self):
        self.redis = self.enterContext(Redis.from_url(url(0), protocol=self.protocol))
        self.name = f"{self._testMethodName}_{self.protocol}"

    def cache(self, **settings):
        return SemanticCache(self.name, 0.2, vectorizer=vectorizer, redis_client=self.redis, **settings)

    def test_a_cache_answers_similar_prompts_after_a_second_start(self):
        self.cache().store("What is the capital of France?", "Paris", metadata={"model": "small"})
        cache = self.cache()
        [hit] = cache.check("what is the capital city of France")
        self.assertEqual((hit["response"], hit["metadata"]), ("Paris", {"model": "small"}))
        self.assertAlmostEqual(hit["vector_distance"], 1 - (6 / 7) ** 0.5, places=5)
        self.assertEqual(cache.check("How tall are giraffes?"), [])
        cache.drop(keys=[hit["key"]])
        self.assertEqual(cache.check("What is the capital of France?"), [])
        cache.delete()
        self.assertFalse(cache.index.exists())

    def test_a_cache_filters_and_expires(self):
        cache = self.cache(ttl=3600, filterable_fields=[{"name": "user", "type": "tag"}])
        keys = {user: cache.store("my balance", user, filters={"user": user}) for user in ("ann@a.example", "bo-b")}
        hits = cache.check("my balance", num_results=2, filter_expression=Tag("user") == "bo-b")
        self.assertEqual(column(hits, "response"), ["bo-b"])
        self.assertGreater(self.redis.ttl(keys["bo-b"]), 0)
        self.redis.pexpire(keys["bo-b"], 1)
        until(lambda: not self.redis.exists(keys["bo-b"]), "the entry has expired")
        self.assertEqual(column(cache.check("my balance", num_results=2), "response"), ["ann@a.example"])

    def test_a_history_keeps_the_order_of_each_session(self):
        history = MessageHistory(self.name, session_tag="one", redis_client=self.redis)
        for number in range(3):
            history.store(f"question {number}", f"answer {number}")
        history.add_message({"role": "user", "content": "elsewhere"}, session_tag="two")
        self.assertEqual(history.get_recent(3, as_text=True), ["answer 1", "question 2", "answer 2"])
        self.assertEqual(history.get_recent(2, as_text=True, role="user"), ["question 1", "question 2"])
        history.drop()
        self.assertEqual(len(history.messages), 5)
        history.clear()
        self.assertEqual(history.get_recent(session_tag="two"), [])

    def test_a_semantic_history_finds_relevant_messages(self):
        history = SemanticMessageHistory(self.name, vectorizer=vectorizer, redis_client=self.redis)
        history.store("I like green tea", "Noted with thanks")
        self.assertEqual(history.get_relevant("like green tea", as_text=True), ["I like green tea"])

    def test_a_router_ranks_routes_within_their_thresholds(self):
        routes = [
            Route(name="billing", references=["refund my order", "refund my invoice"], distance_threshold=0.5),
            Route(name="shipping", references=["track my order"], distance_threshold=0.5),
            Route(name="strict", references=["refund my order today"], distance_threshold=0.01),
        ]
        router = SemanticRouter(self.name, routes, vectorizer, redis_client=self.redis)
        matches = router.route_many("refund my order", max_k=3)
        ranking = [(match.name, round(match.distance, 3)) for match in matches]
        self.assertEqual(ranking, [("billing", 0.167), ("shipping", 0.333)])
        self.assertIsNone(router("sunny weather").name)
        router.remove_route("billing")
        self.assertEqual(router("refund my order").name, "shipping")

    def test_an_index_ranks_by_text_and_vector_and_deletes_through_a_cursor(self):
        vector = {"dims": DIMENSIONS, "algorithm": "hnsw", "distance_metric": "cosine", "datatype": "float32"}
        fields = [
            {"name": "text", "type": "text"},
            {"name": "rank", "type": "numeric"},
            {"name": "vector", "type": "vector", "attrs": vector},
        ]
        schema = {"index": {"name": self.name, "prefix": self.name, "storage_type": "json"}, "fields": fields}
        index = SearchIndex.from_dict(schema, redis_client=self.redis)
        index.create()
        texts = ["green tea", "black tea", "black coffee", "still water", "orange juice"]
        index.load([{"text": text, "rank": rank, "vector": embed(text)} for rank, text in enumerate(texts)])
        query = AggregateHybridQuery(
            "tea", "text", embed("black tea"), "vector", num_results=3, return_fields=["text"], stopwords=None
        )
        self.assertEqual(column(index.query(query), "text"), ["black tea", "green tea", "black coffee"])
        index.drop_by_filter(Num("rank") >= 1, batch_size=3)
        self.assertEqual(index.query(CountQuery("*")), 1)


class Resp2(Resp3):
    protocol = 2


class Manual(unittest.TestCase):
    def test_the_examples_print_what_the_page_shows(self):
        examples = re.findall(r"(?ms)^```python\n(.*?)^```\n\n```text\n(.*?)^```$", PAGE.read_text())
        self.assertEqual(len(examples), 2)
        for code, shown in examples:
            self.assertEqual(code.count(PAGE_URL), 1)
            with contextlib.redirect_stdout(io.StringIO()) as output:
                exec(compile(code.replace(PAGE_URL, url(0)), f"the code of {PAGE.name}", "exec"), {})
            self.assertEqual(output.getvalue(), shown)


if __name__ == "__main__":
    main()
