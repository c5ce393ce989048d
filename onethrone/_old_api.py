"""Keeps the public Python names of release 0.5 working, as listed in `onethrone._old_names`.

Each public module ends with `_old_api.add_aliases(globals())`. That adds the old names of the module's contents, of the
attributes of its classes, and of keywords. Using an old name gives a DeprecationWarning:

    >>> import pytest, onethrone.errors
    >>> with pytest.deprecated_call(match="PromiseViolated is deprecated; use GuaranteeViolated"):
    ...     onethrone.errors.PromiseViolated is onethrone.errors.GuaranteeViolated
    True

The aliases exist only at run time, so type checkers report old names, and still report misspelled ones.
"""

from __future__ import annotations

import functools
import inspect
import linecache
import re
import sys
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from onethrone import _old_files, _old_names

Value = TypeVar("Value")


def warn(old: str, new: str) -> None:
    """Issues a DeprecationWarning about an old name."""
    warn_caller(f"{old} is deprecated; use {new}", DeprecationWarning)


def warn_caller(message: str, category: type[Warning]) -> None:
    """Issues a warning for the first caller outside Onethrone, where Python and pytest show it."""
    frame, level = sys._getframe(), 1
    while frame.f_back and frame.f_globals.get("__name__", "").partition(".")[0] in ("onethrone", "dataclasses"):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, category, stacklevel=level)


def current_value(value: Value, names: Mapping[str, str]) -> Value:
    """Translates the old names in a string, in a list, tuple or set of strings, or in the keys of a mapping."""
    given: Any = value
    result: Any = value
    if isinstance(value, str):
        for rename in _old_files.renames_in(value, names):
            warn(repr(rename.old[0]), repr(rename.new[0]))
        result = _old_files.with_new_names(value, names)
    elif isinstance(value, Mapping):
        result = {current_value(key, names): item for key, item in given.items()}
    elif type(value) in (list, tuple, set, frozenset):
        result = type(given)(current_value(item, names) for item in given)
    return result  # type: ignore[no-any-return]


def current_keywords(owner: str, keywords: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the keywords of a call under their current names.

    Args:
        owner: The function, method or class, as the table names it: "run", "Cluster.fault" or "Profile".
        keywords: The keywords that the caller passed.

    Raises:
        TypeError: The caller passed both names of a keyword.
    """
    current = dict(keywords)
    # `dataclasses.replace(profile, claims=...)` passes the new name too, with the value that it should replace.
    for old, new in _attributes_of(owner).items():
        if old in current:
            warn(f"{owner}({old}=...)", f"{new}=...")
            current[new] = current.pop(old)
    for old, new in _keywords_of(owner).items():
        if old in current and new in current:
            raise TypeError(f"{owner}() got both {new} and its old name {old}; remove one")
        if old in current:
            warn(f"{owner}({old}=...)", f"{new}=...")
            current[new] = current.pop(old)
    return current


def old_fault_types_in(function: Callable[..., Any]) -> dict[str, str]:
    """Returns the fault types that a custom guarantee knows only by their old names, as a map from new to old.

    A guarantee that tests `op.f == "cut-port"` would never see that fault under its new name, and would silently pass.
    So we look for the quoted names in the file that defines the function.
    """
    function = inspect.unwrap(function.func if isinstance(function, functools.partial) else function)
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    source = "".join(linecache.getlines(code.co_filename)) if code else ""
    quoted = set(re.findall(r"""(?<=["'])[\w-]+(?=["'])""", source))
    found = {new: old for old, new in _old_names.FAULT_TYPES.items() if old in quoted and new not in quoted}
    for new, old in found.items():
        warn(f"{old!r} in a custom guarantee", repr(new))
    return found


class StructWithOldKeywords(msgspec.StructMeta):
    """The metaclass of a public Struct with a renamed field. A Struct has no `__init__` that could be wrapped."""

    def __call__(cls, *arguments: Any, **keywords: Any) -> Any:
        values, keywords = _current_arguments(cls.__name__, cls.__struct_fields__, arguments, keywords)
        return super().__call__(*values, **keywords)


def add_aliases(module: dict[str, Any], *other_classes: type) -> None:
    """Adds the old names to a public module, given its `globals()`, and to classes that users reach through it."""
    for cls in other_classes:
        _add_class_aliases(cls)
    for name in module["__all__"]:
        if isinstance(module[name], type):
            _add_class_aliases(module[name])
        elif _has_old_arguments(name):
            module[name] = _accepting_old_keywords(module[name], name)

    def find_old_name(name: str) -> Any:
        """Returns the object that an old name refers to, with a warning. Raises AttributeError for any other name."""
        new = _old_names.PYTHON_NAMES.get(name)
        if new not in module["__all__"]:
            raise AttributeError(f"module {module['__name__']!r} has no attribute {name!r}", name=name)
        warn(f"{module['__name__']}.{name}", str(new))
        return module[str(new)]

    module["__getattr__"] = find_old_name


def _add_class_aliases(cls: Any) -> None:
    """Adds deprecated attribute aliases to one of our classes, and makes its methods accept old keywords."""
    if "_has_old_names" in vars(cls) or not cls.__module__.startswith("onethrone."):
        return
    owner, attributes = cls.__name__, _attributes_of(cls.__name__)
    for old, new in attributes.items():
        setattr(cls, old, _alias(owner, old, new))
    for name, member in list(vars(cls).items()):
        if _has_old_arguments(f"{owner}.{name}"):
            setattr(cls, name, _accepting_old_keywords(member, f"{owner}.{name}"))
    if attributes or _has_old_arguments(owner):
        if issubclass(cls, tuple):
            cls.__new__ = _accepting_old_keywords(cls.__new__, owner)
        elif "__init__" in vars(cls):
            cls.__init__ = _accepting_old_keywords(cls.__init__, owner)
        cls._has_old_names = True


def _alias(owner: str, old: str, new: str) -> property:
    """Returns a property for the attribute `old` of class `owner` that warns and forwards to `new`."""

    def read(instance: object) -> Any:
        """Warns, and returns the attribute under its new name."""
        warn(f"{owner}.{old}", new)
        value = getattr(instance, new)
        if old == "promise":  # old code compares it with old names, as do the tests that `shrink` wrote under 0.5
            return _old_files.old_name(value, _old_names.GUARANTEES)
        return value

    def write(instance: object, value: object) -> None:
        """Warns, and sets the attribute under its new name."""
        warn(f"{owner}.{old}", new)
        setattr(instance, new, value)

    return property(read, write, doc=f"Deprecated name of `{new}`.")


def _accepting_old_keywords(function: Callable[..., Any], owner: str) -> Callable[..., Any]:
    """Wraps a function so that old keywords and old argument values are translated, with a warning."""
    parameters = list(inspect.signature(function).parameters.values())
    positional = [one.name for one in parameters if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD)]

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        """Calls the function with its old keywords and values translated."""
        __tracebackhide__ = True
        values, keywords = _current_arguments(owner, positional, arguments, keywords)
        return function(*values, **keywords)

    return call


def _current_arguments(
    owner: str, positional: Sequence[str], arguments: Sequence[Any], keywords: Mapping[str, Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Translates the old keywords and values of a call. `positional` has the names of the positional parameters."""
    values, current = list(arguments), current_keywords(owner, keywords)
    for name, names in _values_of(owner).items():
        if name in current:
            current[name] = current_value(current[name], names)
        elif name in positional[: len(values)]:
            values[positional.index(name)] = current_value(values[positional.index(name)], names)
    return values, current


def _has_old_arguments(owner: str) -> bool:
    """Returns True if the named function, method or class has renamed keywords or renamed argument values."""
    return bool(_keywords_of(owner) or _values_of(owner))


@functools.cache
def _values_of(owner: str) -> dict[str, dict[str, str]]:
    """Returns the renamed values that each parameter of a function can have."""
    return {
        place.removeprefix(f"{owner}(")[:-1]: names
        for place, names in _old_names.PLACES["python"].items()
        if place.startswith(f"{owner}(")
    }


@functools.cache
def _attributes_of(owner: str) -> dict[str, str]:
    """Maps the old names of a class's renamed attributes to the new names."""
    return {
        old.removeprefix(f"{owner}."): new.rpartition(".")[2]
        for old, new in _old_names.PYTHON_NAMES.items()
        if old.startswith(f"{owner}.") and "(" not in old
    }


@functools.cache
def _keywords_of(owner: str) -> dict[str, str]:
    """Maps the old names of the renamed keywords of a function, method or class to the new names."""
    return {
        old.removeprefix(f"{owner}(")[:-1]: new.partition("(")[2][:-1]
        for old, new in _old_names.PYTHON_NAMES.items()
        if old.startswith(f"{owner}(")
    }
