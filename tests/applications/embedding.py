"""A stand-in for an embedding model: texts are near each other if they share words."""

import re
import zlib

DIMENSIONS = 256


def embed(text):
    vector = [0.0] * DIMENSIONS
    for word in re.findall(r"\w+", text.lower()):
        vector[zlib.crc32(word.encode()) % DIMENSIONS] += 1.0
    return vector


def embed_all(texts):
    return [embed(text) for text in texts]
