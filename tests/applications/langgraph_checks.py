"""LangGraph's checkpointer and store. Both read with a search right after they have written."""

import operator
import unittest
from typing import Annotated, TypedDict

from checking import main, url
from embedding import DIMENSIONS, embed_all
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt


class State(TypedDict):
    steps: Annotated[list[str], operator.add]


class Checkpointer(unittest.TestCase):
    def start(self):
        """A graph that drafts, waits for a verdict and records it. Each call has a connection of its own."""
        saver = self.enterContext(RedisSaver.from_conn_string(url(0)))
        saver.setup()
        graph = StateGraph(State)
        graph.add_node("draft", lambda state: {"steps": ["drafted"]})
        graph.add_node("review", lambda state: {"steps": [interrupt("verdict?")]})
        graph.add_edge(START, "draft").add_edge("draft", "review")
        return graph.compile(checkpointer=saver)

    def test_an_interrupted_run_resumes_after_a_second_start(self):
        thread = {"configurable": {"thread_id": "order-1"}}
        self.start().invoke({"steps": ["asked"]}, thread)
        graph = self.start()
        self.assertEqual(graph.get_state(thread).next, ("review",))
        self.assertEqual(graph.invoke(Command(resume="approved"), thread), {"steps": ["asked", "drafted", "approved"]})
        self.assertEqual([state.metadata["step"] for state in graph.get_state_history(thread)], [2, 1, 0, -1])
        self.assertEqual([state.metadata["step"] for state in graph.get_state_history(thread, filter={"step": 1})], [1])

    def test_deleting_a_thread_spares_the_others(self):
        graph = self.start()
        gone, kept = ({"configurable": {"thread_id": name}} for name in ("user:1", "user:10"))
        for thread in (gone, kept):
            graph.invoke({"steps": []}, thread)
        graph.checkpointer.delete_thread("user:1")
        self.assertEqual(list(graph.get_state_history(gone)), [])
        self.assertEqual(graph.get_state(kept).values, {"steps": ["drafted"]})


class Store(unittest.TestCase):
    def setUp(self):
        index = {"dims": DIMENSIONS, "embed": embed_all, "fields": ["text"]}
        self.store = self.enterContext(RedisStore.from_conn_string(url(0), index=index))
        self.store.setup()

    def test_every_write_is_read_back_at_once(self):
        for number in range(10):
            self.store.put(("counts", "ann"), "visits", {"number": number})
            self.assertEqual(self.store.get(("counts", "ann"), "visits").value, {"number": number})
        self.store.delete(("counts", "ann"), "visits")
        self.assertIsNone(self.store.get(("counts", "ann"), "visits"))

    def test_memories_are_found_by_namespace_value_and_meaning(self):
        self.store.put(("memories", "ann"), "drink", {"text": "likes green tea", "kind": "taste"})
        self.store.put(("memories", "ann"), "home", {"text": "lives in Oslo", "kind": "fact"})
        self.store.put(("memories", "bob"), "pet", {"text": "has a green parrot", "kind": "fact"})
        self.assertEqual(self.store.list_namespaces(prefix=("memories",)), [("memories", "ann"), ("memories", "bob")])
        facts = self.store.search(("memories",), filter={"kind": "fact"})
        self.assertEqual({item.key for item in facts}, {"home", "pet"})
        found = self.store.search(("memories", "ann"), query="green tea")
        self.assertEqual([item.key for item in found], ["drink", "home"])


if __name__ == "__main__":
    main()
