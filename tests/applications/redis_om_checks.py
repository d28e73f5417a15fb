"""Redis OM's models of hashes and JSON documents, and their queries."""

import os
import struct
import unittest

from checking import main
from embedding import DIMENSIONS, embed
from redis_om import (
    Coordinates,
    EmbeddedJsonModel,
    Field,
    GeoFilter,
    HashModel,
    JsonModel,
    KNNExpression,
    Migrator,
    VectorFieldOptions,
)

VECTOR = VectorFieldOptions.flat(VectorFieldOptions.TYPE.FLOAT32, DIMENSIONS, VectorFieldOptions.DISTANCE_METRIC.COSINE)


class Customer(HashModel, index=True):  # type: ignore[call-arg]
    email: str = Field(index=True)
    age: int = Field(index=True, sortable=True)
    bio: str = Field(index=True, full_text_search=True)


class Address(EmbeddedJsonModel, index=True):  # type: ignore[call-arg]
    city: str = Field(index=True)


class Shop(JsonModel, index=True):  # type: ignore[call-arg]
    name: str = Field(index=True)
    address: Address
    goods: list[str] = Field(index=True)
    place: Coordinates = Field(index=True)
    vector: list[float] = Field(vector_options=VECTOR)
    distance: float | None = Field(None, index=False)


def setUpModule():
    assert "REDIS_OM_URL" in os.environ, "Redis OM would use the default port"
    # The second run finds the indexes of the first.
    for _ in range(2):
        Migrator().run()


class RedisOm(unittest.TestCase):
    def test_hashes_are_queried_sorted_updated_and_deleted(self):
        for name, age, bio in [("ann", 38, "runs marathons"), ("bob", 25, "bakes bread"), ("cy", 61, "loves running")]:
            Customer(email=f"{name}@shop.example", age=age, bio=bio).save()

        def ages(*conditions):
            return [customer.age for customer in Customer.find(*conditions).sort_by("-age").all()]

        self.assertEqual(ages(), [61, 38, 25])
        self.assertEqual(ages(Customer.email == "bob@shop.example"), [25])
        self.assertEqual(ages((Customer.age < 30) | (Customer.age >= 61)), [61, 25])
        self.assertEqual(ages(~(Customer.email == "cy@shop.example") & (Customer.age > 30)), [38])
        self.assertEqual(ages(Customer.bio % "run"), [61, 38])
        self.assertEqual([customer.age for customer in Customer.find().sort_by("age").page(1, 1)], [38])
        Customer.find(Customer.age == 25).update(age=26)
        Customer.find(Customer.age > 60).delete()
        self.assertEqual((ages(), Customer.find().count()), ([38, 26], 2))

    def test_documents_are_found_by_nested_fields_lists_places_and_vectors(self):
        for name, city, goods, place in [
            ("Leaf", "New York", ["green tea", "cups"], Coordinates(latitude=40.71, longitude=-74.0)),
            ("Bean", "Oslo", ["coffee", "cups"], Coordinates(latitude=59.91, longitude=10.75)),
        ]:
            Shop(name=name, address=Address(city=city), goods=goods, place=place, vector=embed(goods[0])).save()

        def names(*conditions, **options):
            return sorted(shop.name for shop in Shop.find(*conditions, **options).all())

        self.assertEqual(names(Shop.address.city == "New York"), ["Leaf"])
        self.assertEqual(names(Shop.goods << ["cups"]), ["Bean", "Leaf"])  # type: ignore[operator]
        self.assertEqual(names(Shop.place == GeoFilter(longitude=10.7, latitude=59.9, radius=5, unit="km")), ["Bean"])
        nearest = KNNExpression(1, Shop.vector, Shop.distance, struct.pack(f"<{DIMENSIONS}f", *embed("tea")))
        self.assertEqual(names(knn=nearest), ["Leaf"])


if __name__ == "__main__":
    main()
