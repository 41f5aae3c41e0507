"""Describes the client library: its exported names, with signatures and docstrings as they are in the source."""

import ast
import functools
import importlib
import inspect
import re
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise
from types import UnionType
from typing import Any

from scripts.reference.markdown import inline, listing, paragraphs, table
from scripts.reference.python_topics import ERRORS_PAGE, TOPICS

PACKAGE = "coordinator_client"
FURTHER_MODULES = (f"{PACKAGE}.openfeature", f"{PACKAGE}.testing", f"{PACKAGE}.tracing")
SIGNATURE_WIDTH_MAX = 76
INTERNAL = re.compile(
    r"\w+\.(restart_in_child|check_open|forget|wake|message|fields|(from|to)_(?!environment)\w+|for_default)"
    r"|\w*Changes\.add|Balancer\.note|Node\.(configure|check)|Session\.(check_alive|declare_lost)"
)
"""Methods that only other parts of the library call, although their names have no underscore."""


def describe() -> dict[str, list[str]]:
    """Returns the paragraphs of each page. Exits unless `TOPICS` lists each public name exactly once."""
    names = _exported(PACKAGE)
    errors = {
        name: names.pop(name)
        for name, one in list(names.items())
        if inspect.isclass(one) and issubclass(one, Exception)
    }
    for module in FURTHER_MODULES:
        names |= _exported(module)
    _, methods = _members(names["Client"])
    names |= {f"Client.{name}": one for name, one in _public("Client", methods).items()}
    _check_places(list(names))
    pages = {page: [*_topic(sections, names)] for page, sections in TOPICS.items()}
    pages[ERRORS_PAGE] += ["## Errors", _errors(errors)]
    return {"python-api.md": [*_contents()], **pages}


def _exported(name: str) -> dict[str, Any]:
    module = importlib.import_module(name)
    return {name: getattr(module, name) for name in sorted(module.__all__)}


def _check_places(names: list[str]) -> None:
    public = Counter(names)
    placed = Counter(" ".join(each for page in TOPICS.values() for each in page.values()).split())
    changes = [f"add {name}" for name in public - placed]
    changes += [f"remove {name}" for name in placed - public]
    if changes:
        sys.exit(f"Update scripts/reference/python_topics.py: {', '.join(changes)}")


def _contents() -> Iterator[str]:
    yield "## Topics"
    for page, sections in TOPICS.items():
        yield f"### {inline(f'docs/reference/{page}')}"
        items = [
            f"- **{title}:** {', '.join(_link(page, name) for name in names.split())}"
            for title, names in sections.items()
        ]
        if page == ERRORS_PAGE:
            items.append(f"- **Errors:** [all exceptions]({page}#errors)")
        yield "\n".join(items)


def _link(page: str, name: str) -> str:
    return f"[`{name}`]({page}#{name.replace('.', '').lower()})"


def _topic(sections: dict[str, str], names: dict[str, Any]) -> Iterator[str]:
    for title, listed in sections.items():
        yield f"## {title}"
        for name in listed.split():
            one = names[name]
            yield f"### {name}"
            if isinstance(one, ast.FunctionDef):
                yield from _function(one.name, one)
            elif isinstance(one, UnionType):
                yield f"Any of {_names(one.__args__)}; for type annotations."
            elif inspect.isclass(one):
                yield from _class(one)
            else:
                yield from _function(name, _definition(one))


def _errors(errors: dict[str, type]) -> str:
    return table(
        ("error", "subclass of", "meaning"),
        (
            (f"`{name}`", _names(one.__bases__), inline(one.__doc__ or ""))
            for name, one in errors.items()
        ),
    )


def _names(classes: tuple[type, ...]) -> str:
    return ", ".join(f"`{one.__name__}`" for one in classes)


@functools.cache
def _module(name: str) -> ast.Module:
    module = sys.modules[name]
    tree: ast.Module = _Defaults(vars(module)).visit(ast.parse(inspect.getsource(module)))
    return tree


class _Defaults(ast.NodeTransformer):
    """Replaces named numbers and the fields of dataclasses by their values, which is what a reader wants to know."""

    def __init__(self, constants: dict[str, Any]) -> None:
        self._constants = constants

    def visit_Name(self, node: ast.Name) -> ast.expr:
        value = self._constants.get(node.id)
        return ast.Constant(value) if node.id.isupper() and type(value) in (int, float) else node

    def visit_Call(self, node: ast.Call) -> ast.AST:
        for keyword in node.keywords if ast.unparse(node.func) == "field" else ():
            if keyword.arg == "default":
                return keyword.value
            if keyword.arg == "default_factory":
                return ast.Call(keyword.value, [], [])
        return self.generic_visit(node)


def _definition(thing: Any) -> Any:
    """Returns the syntax tree of a class or function. For an overloaded function, it returns the implementation."""
    body = _module(thing.__module__).body
    return [node for node in body if getattr(node, "name", "") == thing.__name__][-1]


def _class(kind: type) -> Iterator[str]:
    attributes, methods = _members(kind)
    text = paragraphs(ast.get_docstring(_definition(kind)))
    yield text
    # Programs get most objects from the client. A constructor that they may call has a docstring.
    start = methods.get("__init__")
    if start and ast.get_docstring(start) and "made by" not in text:
        yield from _function(kind.__name__, start)
    attributes.pop("KIND", None)
    yield table(("attribute", "type and default", "meaning"), attributes.values())
    if kind.__name__ == "Client":
        yield "Its methods are listed [by topic](python-api.md#topics)."
        return
    for name, method in _public(kind.__name__, methods).items():
        yield f"#### {kind.__name__}.{name}"
        yield from _function(name, method)


def _members(kind: type) -> tuple[dict[str, tuple[str, str, str]], dict[str, ast.FunctionDef]]:
    """Returns the attributes and the methods of a class, including members inherited from the library's classes."""
    attributes: dict[str, tuple[str, str, str]] = {}
    methods: dict[str, ast.FunctionDef] = {}
    for base in reversed(kind.__mro__):
        if base.__module__.startswith((PACKAGE, "coordinator_common")):
            _collect(_definition(base).body, attributes, methods)
    return attributes, methods


def _public(owner: str, methods: dict[str, ast.FunctionDef]) -> dict[str, ast.FunctionDef]:
    return {
        name: method
        for name, method in sorted(methods.items())
        if not name.startswith("_") and not INTERNAL.fullmatch(f"{owner}.{name}")
    }


def _collect(
    body: list[ast.stmt],
    attributes: dict[str, tuple[str, str, str]],
    methods: dict[str, ast.FunctionDef],
    *,
    owner: str = "",
) -> None:
    """Adds the public attributes and the methods that the body of a class, or of its constructor, defines."""

    def add(name: str, kind: str, text: str) -> None:
        if name.isidentifier() and not name.startswith("_"):
            attributes[name] = (f"`{name}`", kind and f"`{kind}`", inline(text))

    for node, following in pairwise([*body, None]):
        if isinstance(node, ast.FunctionDef):
            decorators = " ".join(map(ast.unparse, node.decorator_list))
            if "property" in decorators:
                add(node.name, _source(node.returns), ast.get_docstring(node) or "")
            elif "setter" not in decorators:
                if ast.get_docstring(node) or node.name not in methods:
                    methods[node.name] = node
                if node.name == "__init__":
                    _collect(node.body, attributes, {}, owner="self.")
        elif isinstance(node, ast.AnnAssign | ast.Assign):
            target = node.target if isinstance(node, ast.AnnAssign) else node.targets[0]
            name = ast.unparse(target)
            text = getattr(following.value, "value", "") if isinstance(following, ast.Expr) else ""
            text = text if isinstance(text, str) else ""
            parts = [getattr(node, "annotation", None), None if owner else node.value]
            # An attribute that a constructor sets is public if it has a docstring.
            if name.startswith(owner) and (text or not owner):
                add(name.removeprefix(owner), " = ".join(filter(None, map(_source, parts))), text)


def _source(node: ast.expr | None) -> str:
    # The library's modules are not public; their classes are exported by the package.
    names = "|".join(importlib.import_module(PACKAGE).__all__)
    return "" if node is None else re.sub(rf"\b[a-z_]+\.(?=({names})\b)", "", ast.unparse(node))


def _function(name: str, function: ast.FunctionDef) -> Iterator[str]:
    parameters = list(_parameters(function.args))
    result = _source(function.returns)
    result = "" if result in ("", "None") else f" -> {result}"
    signature = f"{name}({', '.join(parameters)}){result}"
    if len(signature) > SIGNATURE_WIDTH_MAX:
        lines = "".join(f"    {parameter},\n" for parameter in parameters)
        signature = f"{name}(\n{lines}){result}"
    yield listing(signature, "pyi")
    yield paragraphs(ast.get_docstring(function))


def _parameters(arguments: ast.arguments) -> Iterator[str]:
    def one(argument: ast.arg, default: ast.expr | None = None) -> str:
        text = f"{argument.arg}: {_source(argument.annotation)}"
        return text if default is None else f"{text} = {ast.unparse(default)}"

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [*[None] * (len(positional) - len(arguments.defaults)), *arguments.defaults]
    for argument, default in zip(positional, defaults, strict=True):
        if argument.arg not in ("self", "cls"):
            yield one(argument, default)
    if arguments.vararg or arguments.kwonlyargs:
        yield "*" + (one(arguments.vararg) if arguments.vararg else "")
    yield from map(one, arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    if arguments.kwarg:
        yield "**" + one(arguments.kwarg)
