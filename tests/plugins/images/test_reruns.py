"""How a rerun compares its images with those of the original run."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec

from onethrone.harness.runs import programs


def record(image: str, digit: str) -> programs.ProgramRecord:
    return programs.ProgramRecord(name="image", source="image", origin=image, version="", sha256=digit * 64)


def test_a_rebuilt_image_is_compared_with_its_own_original(tmp_path: Path) -> None:
    value = {"programs": msgspec.to_builtins([record("shop-db", "1"), record("shop-api", "2")])}
    op = {"index": 0, "time": 0, "type": "info", "process": "controller", "f": "run", "value": value}
    (tmp_path / "history.jsonl").write_text(f"{json.dumps(op)}\n")
    db, api = programs.with_original_hashes([record("shop-db", "1"), record("shop-api", "3")], tmp_path)
    assert (db.original_sha256, api.original_sha256, api.label) == ("", "2" * 64, "shop-api")
