"""Methods that note their caller before their coroutine starts: wait_for, shield and gather run it in another task."""

import inspect
import sys
from collections.abc import Callable
from functools import update_wrapper
from types import FunctionType, MethodType
from typing import TypeVar, cast

F = TypeVar("F", bound=Callable[..., object])


def coroutine_function(function: F) -> F:
    """Mark a plain function that returns a coroutine, so that inspect, asyncio and mocks treat it like an async def."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)
    return cast(F, _Marked(function))


class _Marked:
    """A proxy of a function. Before Python 3.12, inspect believes only the flag in a function's code."""

    def __init__(self, function: Callable[..., object]) -> None:
        self._function = function
        self.__code__ = function.__code__.replace(co_flags=function.__code__.co_flags | inspect.CO_COROUTINE)
        update_wrapper(self, function)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return FunctionType

    @property
    def __call__(self) -> Callable[..., object]:
        """A method would put its own frame between the function and the caller."""
        return self._function

    def __get__(self, instance: object, _owner: type | None = None) -> object:
        return self if instance is None else MethodType(self, instance)

    def __getattr__(self, name: str) -> object:
        return getattr(self._function, name)
