"""Checks of the functions that callers pass. One that cannot run must fail before anything relies on it."""

import inspect
import sys
from collections.abc import Callable

if sys.version_info >= (3, 14):
    from annotationlib import Format


def check_callback(what: str, callback: Callable[..., object], arguments: int) -> None:
    """Raise TypeError unless a call with so many arguments runs the function's body."""
    deferring = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if not callable(callback) or any(defers(callback) for defers in deferring):
        raise TypeError(f"{what} must be a plain function, not {callback!r}")
    check_arguments(what, callback, arguments)


def check_arguments(what: str, callback: Callable[..., object], arguments: int) -> None:
    """Raise TypeError unless the function can be called with so many arguments."""
    try:
        _signature(callback).bind(*[None] * arguments)
    except ValueError:
        pass  # some built-in functions have no signature
    except TypeError as error:
        raise TypeError(f"{what} must take {arguments} argument(s): {error}") from None


def _signature(callback: Callable[..., object]) -> inspect.Signature:
    """Return the signature without evaluating the annotations, which may name what only a type checker imports."""
    if sys.version_info >= (3, 14):
        return inspect.signature(callback, follow_wrapped=False, annotation_format=Format.STRING)
    return inspect.signature(callback, follow_wrapped=False)


def check_result(what: str, result: object) -> None:
    """Raise TypeError if a function has returned its work instead of doing it."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"{what} has not run: it returned {result!r}; give a function that does the work")
