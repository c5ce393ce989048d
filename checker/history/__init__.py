"""Reads and writes the history: a file with one JSON object per line, and the checker's only input.

op        one op, and its encoding as a line
custom    notes and custom operations from user code
writer    writes a history that survives a crash
reader    reads a history as a stream
ordering  sorts ops by when they happened
"""

from onethrone.checker.history.op import JSON_ERRORS, Op, OpType, Process, Time, decode, describe_json_error, encode
from onethrone.checker.history.ordering import ordered
from onethrone.checker.history.reader import FILE_NAMES, LINE_BYTES_MAX, History, HistoryError, locate, read
from onethrone.checker.history.writer import Writer

__all__ = [
    "FILE_NAMES",
    "JSON_ERRORS",
    "LINE_BYTES_MAX",
    "History",
    "HistoryError",
    "Op",
    "OpType",
    "Process",
    "Time",
    "Writer",
    "decode",
    "describe_json_error",
    "encode",
    "locate",
    "ordered",
    "read",
]
