"""Print the public names of the module curvefs in the given directory, one fact a line."""

import importlib
import inspect
import sys
from collections.abc import Callable
from typing import Any


def describe_function(name: str, function: Callable[..., Any]) -> None:
    """Print the parameters, and each number of arguments that a call may have."""
    parameters = list(inspect.signature(function).parameters.values())
    for i, p in enumerate(parameters):
        default = "" if p.default is p.empty else f" = {p.default!r}"
        print(f"{name} parameter {i} {p.name}")
        if default:
            print(f"{name} default {p.name}{default}")
    required = sum(p.default is p.empty for p in parameters)
    for count in range(required, len(parameters) + 1):
        print(f"{name} takes {count}")


def describe(name: str, value: Any) -> None:
    """Print a function, a constant, or a class with its methods and attributes."""
    if inspect.isclass(value):
        instance = value()
        for member in dir(instance):
            if member.startswith("_"):
                continue
            if inspect.ismethod(getattr(instance, member)):
                describe_function(name + "." + member, getattr(instance, member))
            else:
                print(name + "." + member)
    elif inspect.isfunction(value):
        describe_function(name, value)
    elif isinstance(value, (int, str)):
        print(f"{name} = {value!r}")
    print(name)


sys.path.insert(0, sys.argv[1])
module = importlib.import_module("curvefs")
for public in module.__all__:
    describe(public, getattr(module, public))
