"""Embeds documents, clusters the vectors, and labels each document. Usage: topics.py INPUT DIR K

The input is a table with a unique integer `id` and a `text`.
"""

import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

import kontiki

MODEL = "Xenova/all-MiniLM-L6-v2"


class Embed:
    """Each worker loads the model once, from its working directory."""

    def __init__(self) -> None:
        import onnxruntime
        import tokenizers

        # This file pads and truncates every text to 128 tokens.
        self.tokenizer = tokenizers.Tokenizer.from_file("tokenizer.json").compile()
        options = onnxruntime.SessionOptions()
        # There is one worker for each CPU.
        options.intra_op_num_threads = 1
        self.model = onnxruntime.InferenceSession("model.onnx", options)

    def __call__(self, documents: pa.Table) -> Any:
        if not len(documents):
            return None
        texts = self.tokenizer.encode_batch([it or "" for it in documents["text"].to_pylist()])
        ids = np.array([text.ids for text in texts])
        mask = np.array([text.attention_mask for text in texts])
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        tokens = self.model.run(None, inputs)[0]
        vectors = (tokens * mask[:, :, None].astype(np.float32)).sum(axis=1)
        return {"id": documents["id"], "v": vectors / np.linalg.norm(vectors, axis=1)[:, None]}


def labelled(documents: pa.Table, labels: pa.Table) -> pa.Table:
    if len(documents) != len(labels):
        raise ValueError("the documents have changed since they were embedded: remove the vectors")
    return documents.join(labels, "id", use_threads=False).sort_by("id")


def topics(source: Any, directory: Path, k: int, embed: type, **options: Any) -> kontiki.Result:
    vectors = directory / "vectors"
    # A finished step is kept while its receipt matches the input. An unfinished one resumes.
    verify = [str(kontiki.program()), "mr", "verify", str(vectors)]
    if subprocess.run(verify, capture_output=True, check=False).returncode != 0:
        settings = {"columns": ["id", "text"], "batch_rows": 32, "overwrite": True, **options}
        kontiki.mapreduce(embed, input=source, output=vectors, **settings)
    clusters = directory / "clusters"
    kmeans = [f"--input={vectors}", f"--output={clusters}", f"--k={k}", "--id-column=id"]
    subprocess.run([kontiki.program(), "kmeans", "run", *kmeans, "--distance=cosine"], check=True)
    return kontiki.mapreduce(
        None,
        labelled,
        input={"documents": source, "labels": clusters / "assignments-by-id.csv"},
        output=directory / "labelled",
        overwrite=True,
        partition_by="id",
        workers=options.get("workers"),
    )


if __name__ == "__main__":
    from huggingface_hub import hf_hub_download

    files = [hf_hub_download(MODEL, name) for name in ("onnx/model.onnx", "tokenizer.json")]
    topics(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), Embed, files=files, verbose=True)
