"""The public API of a Python package: the names in `__all__`, and its pytest fixtures and markers. Pure.

Annotations are compared as text, apart from unions. The package's own aliases are expanded.
"""

import ast
from dataclasses import dataclass

from snapshot import ANY, Snapshot


def declarations(source: str) -> Snapshot:
    """`source` has all modules of the package, one after the other."""
    module, snapshot = ast.parse(source), Snapshot()
    assigned = {ast.unparse(each.targets[0]): each.value for each in module.body if isinstance(each, ast.Assign)}
    defined = {each.name: each for each in module.body if isinstance(each, ast.ClassDef | ast.FunctionDef)}
    walk = Walk(snapshot, assigned)
    for name in ast.literal_eval(assigned["__all__"]):
        match defined.get(name):
            case ast.ClassDef() as definition:
                walk.add_class(definition)
            case ast.FunctionDef() as definition:
                walk.add_function(name, definition, is_method=False)
            case _:
                snapshot.provides(name)
    for each in defined.values():
        if isinstance(each, ast.FunctionDef) and "pytest.fixture" in decorators(each):
            snapshot.provides(f"pytest fixture {each.name}", *walk.types(each.returns))
    for node in ast.walk(module):
        match node:
            case ast.Call(ast.Attribute(attr="addinivalue_line"), [ast.Constant("markers"), ast.Constant(str(line))]):
                snapshot.accepts(f"pytest marker {line.partition(':')[0].partition('(')[0]}")
    return snapshot


def decorators(definition: ast.ClassDef | ast.FunctionDef) -> list[str]:
    return [ast.unparse(each.func if isinstance(each, ast.Call) else each) for each in definition.decorator_list]


def is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


@dataclass
class Walk:
    snapshot: Snapshot
    aliases: dict[str, ast.expr]

    def types(self, annotation: ast.expr | None) -> list[str]:
        match annotation:
            case None:
                return [ANY]
            case ast.BinOp(left, ast.BitOr(), right):
                return self.types(left) + self.types(right)
            case ast.Name(name) if name in self.aliases:
                return self.types(self.aliases[name])
            case ast.Constant(str(quoted)):
                return self.types(ast.parse(quoted, mode="eval").body)
        return [ast.unparse(annotation)]

    def add_class(self, definition: ast.ClassDef) -> None:
        name = definition.name
        self.snapshot.accepts(name)
        for base in definition.bases:
            self.snapshot.provides(f"{name} extends {ast.unparse(base)}")
        fields = [each for each in definition.body if isinstance(each, ast.AnnAssign)]
        for position, field in enumerate(fields, 1):
            member = ast.unparse(field.target)
            if is_public(member):
                self.snapshot.provides(f"{name}.{member}", *self.types(field.annotation))
            if "dataclass" in decorators(definition):
                self.add_parameter(name, ast.arg(member, field.annotation), position, is_required=field.value is None)
        for method in (each for each in definition.body if isinstance(each, ast.FunctionDef) and is_public(each.name)):
            if method.name == "__init__":
                self.add_function(name, method, is_method=True)
                self.add_attributes(name, method)
            elif "property" in decorators(method):
                self.snapshot.provides(f"{name}.{method.name}", *self.types(method.returns))
            elif method.name not in ("__repr__", "__str__"):  # every object has these
                self.add_function(f"{name}.{method.name}", method, is_method="staticmethod" not in decorators(method))

    def add_attributes(self, owner: str, constructor: ast.FunctionDef) -> None:
        parameters = {each.arg: each.annotation for each in constructor.args.args + constructor.args.kwonlyargs}
        for node in ast.walk(constructor):
            match node:
                case ast.AnnAssign(ast.Attribute(ast.Name("self"), name), annotation) if is_public(name):
                    self.snapshot.provides(f"{owner}.{name}", *self.types(annotation))
                case ast.Assign([ast.Attribute(ast.Name("self"), name)], value) if is_public(name):
                    self.snapshot.provides(f"{owner}.{name}", *self.types(parameters.get(ast.unparse(value))))

    def add_function(self, subject: str, function: ast.FunctionDef, *, is_method: bool) -> None:
        arguments = function.args
        self.snapshot.accepts(subject)
        positional = [*arguments.posonlyargs, *arguments.args][is_method:]
        for position, each in enumerate(positional, 1):
            self.add_parameter(subject, each, position, is_required=position <= len(positional) - len(arguments.defaults))
        for each, default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True):
            self.add_parameter(subject, each, None, is_required=default is None)
        for stars, rest in (("*", arguments.vararg), ("**", arguments.kwarg)):
            if rest:
                self.snapshot.accepts(f"{subject}({stars})", *self.types(rest.annotation))
        self.snapshot.provides(f"{subject} result", *self.types(function.returns))

    def add_parameter(self, function: str, parameter: ast.arg, position: int | None, *, is_required: bool) -> None:
        subject = f"{function}({parameter.arg})"
        self.snapshot.accepts(subject, *self.types(parameter.annotation))
        if position:
            self.snapshot.accepts(f"{function} parameter {position}", parameter.arg)
        if is_required:
            self.snapshot.requirements[subject] = function
