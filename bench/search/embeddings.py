"""Embeds lines of text with all-MiniLM-L6-v2 for the benchmark. The model (90 MB) comes from the Hugging Face Hub."""

# mypy: disable-error-code="import-not-found, import-untyped"

import argparse
import sys

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
TOKEN_COUNT_MAX = 256


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output", help="the .npy file; standard input has one sentence per line")
    output = parser.parse_args().output
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.no_padding()
    tokenizer.enable_truncation(TOKEN_COUNT_MAX)
    model = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), providers=["CPUExecutionProvider"])
    rows = []
    # A repeated sentence could end up both as a query and in the index.
    for sentence in dict.fromkeys(filter(None, map(str.strip, sys.stdin))):
        ids = np.array([tokenizer.encode(sentence).ids], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        rows.append(model.run(None, inputs)[0][0].mean(axis=0))
    np.save(output, np.array(rows, dtype=np.float32))
    print(f"{len(rows):,} embeddings")


if __name__ == "__main__":
    main()
