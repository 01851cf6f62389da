"""Checks of the functions that callers pass. One that cannot run must fail before anything relies on it."""

import inspect
from collections.abc import Callable


def check_callback(what: str, callback: Callable[..., object], arguments: int) -> None:
    """Raise TypeError unless a call with so many arguments runs the function's body."""
    deferring = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if not callable(callback) or any(defers(callback) for defers in deferring):
        raise TypeError(f"{what} must be a plain function, not {callback!r}")
    check_arguments(what, callback, arguments)


def check_arguments(what: str, callback: Callable[..., object], arguments: int) -> None:
    """Raise TypeError unless the function can be called with so many arguments."""
    try:
        inspect.signature(callback, follow_wrapped=False).bind(*[None] * arguments)
    except ValueError:
        pass  # some built-in functions have no signature
    except TypeError as error:
        raise TypeError(f"{what} must take {arguments} argument(s): {error}") from None


def check_result(what: str, result: object) -> None:
    """Raise TypeError if a function has returned its work instead of doing it."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(f"{what} has not run: it returned {result!r}; give a function that does the work")
