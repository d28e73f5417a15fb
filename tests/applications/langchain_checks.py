"""langchain-redis's vector store, semantic cache and chat history."""

import unittest

from checking import main, url
from embedding import embed, embed_all
from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisChatMessageHistory, RedisSemanticCache, RedisVectorStore
from redisvl.query.filter import Num, Tag


class Words(Embeddings):
    embed_query = staticmethod(embed)
    embed_documents = staticmethod(embed_all)


class LangChain(unittest.TestCase):
    def test_a_vector_store_ranks_filters_and_deletes(self):
        schema = [{"name": "kind", "type": "tag"}, {"name": "price", "type": "numeric"}]
        store = RedisVectorStore(Words(), index_name="drinks", redis_url=url(0), metadata_schema=schema)
        metadata = [{"kind": "tea", "price": 3}, {"kind": "tea", "price": 5}, {"kind": "coffee", "price": 4}]
        store.add_texts(["hot green tea", "black tea", "black coffee"], metadata, ids=["green", "black", "coffee"])

        def found(**options):
            return [document.page_content for document in store.similarity_search("black tea", **options)]

        self.assertEqual(found(k=2), ["black tea", "black coffee"])
        self.assertEqual(found(filter=(Tag("kind") == "tea") & (Num("price") < 5)), ["hot green tea"])
        [(_, distance)] = store.similarity_search_with_score("black beans", k=1, filter=Tag("kind") == "coffee")
        self.assertAlmostEqual(distance, 0.5, places=5)
        store.delete(["black"])
        self.assertEqual(found(), ["black coffee", "hot green tea"])

    def test_a_semantic_cache_keeps_models_apart(self):
        cache = RedisSemanticCache(Words(), url(0), name="generations", prefix="generations")
        cache.update("What is the capital of France?", "small", [Generation(text="Paris")])
        self.assertEqual([hit.text for hit in cache.lookup("what is the capital city of France", "small")], ["Paris"])
        self.assertIsNone(cache.lookup("What is the capital of France?", "large"))
        cache.clear()
        self.assertIsNone(cache.lookup("What is the capital of France?", "small"))

    def test_a_chat_history_is_ordered_and_searchable(self):
        # This class reads the FT.INFO of an existing index only in its RESP2 form.
        history = RedisChatMessageHistory("session-1", url(0), protocol=2)
        history.add_user_message("Where are my parcels?")
        history.add_ai_message("They arrive tomorrow.")
        RedisChatMessageHistory("session-2", url(0), protocol=2).add_user_message("Another parcel")
        self.assertEqual([message.type for message in history.messages], ["human", "ai"])
        self.assertEqual([found["content"] for found in history.search_messages("parcel")], ["Where are my parcels?"])
        history.clear()
        self.assertEqual(len(history), 0)


if __name__ == "__main__":
    main()
