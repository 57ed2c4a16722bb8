"""The classes, interfaces, aliases and functions of a TypeScript declaration file. Pure.

An interface or an alias is an input if a parameter names it, and an output otherwise.
Types are compared as text, apart from unions and objects.
"""

from dataclasses import dataclass

from lexer import Tokens, find, group_end, split, text, tokenize
from snapshot import Snapshot

MODIFIERS = ("export", "declare", "function", "static", "readonly")
SPACED = {"=>": " => ", "extends": " extends ", "readonly": "readonly "}


def spaced(tokens: Tokens) -> str:
    return text([SPACED.get(token, token) for token in tokens])


def declarations(source: str) -> Snapshot:
    tokens = tokenize(source)
    parameters = {token for start, each in enumerate(tokens) if each == "(" for token in tokens[start : group_end(tokens, start)]}
    snapshot = Snapshot()
    while tokens:
        if tokens[:2] in (["export", "class"], ["export", "interface"]):
            brace = find(tokens, ("{",))
            end, name = group_end(tokens, brace), tokens[2]
            walk = Walk(snapshot, is_input=tokens[1] == "interface" and name in parameters)
            walk.promise(name, spaced([tokens[1], *tokens[3:brace]]))
            walk.add_members(name, tokens[brace + 1 : end - 1])
        elif tokens[:2] == ["export", "function"]:
            end = find(tokens, (";",)) + 1
            Walk(snapshot, is_input=False).add_members("module", tokens[:end])
        elif tokens[:2] == ["export", "type"] and tokens[3] == "=":
            end = find(tokens, (";",)) + 1
            Walk(snapshot, is_input=tokens[2] in parameters).add_type(tokens[2], tokens[4 : end - 1])
        else:
            raise ValueError(f"typescript.py does not know this declaration: {' '.join(tokens[:8])}")
        tokens = tokens[end:]
    return snapshot


@dataclass
class Walk:
    snapshot: Snapshot
    is_input: bool

    def promise(self, subject: str, *types: str) -> None:
        (self.snapshot.accepts if self.is_input else self.snapshot.provides)(subject, *types)

    def add_members(self, owner: str, tokens: Tokens) -> None:
        for member in (each for each in split(tokens, ";") if each[0] != "private"):
            start = next(index for index, token in enumerate(member) if token not in MODIFIERS)
            subject = f"{owner}.{'static ' if 'static' in member[:start] else ''}{member[start]}"
            opening = find(member, ("(", ":"))
            if member[opening] == "(":
                self.add_method(subject, member[start + 1 : opening], member[opening:])
                continue
            self.add_type(subject, member[opening + 1 :])
            if member[opening - 1] != "?" and self.is_input:
                self.snapshot.requirements[subject] = owner
            elif member[opening - 1] != "?":
                self.promise(f"{subject} is always present")

    def add_method(self, subject: str, generics: Tokens, signature: Tokens) -> None:
        end = group_end(signature, 0)
        self.snapshot.accepts(subject, *map(text, split(generics[1:-1])))
        for position, parameter in enumerate(split(signature[1 : end - 1]), 1):
            name, colon = f"{subject} parameter {position}", find(parameter, (":",))
            Walk(self.snapshot, is_input=True).add_type(name, parameter[colon + 1 :])
            if parameter[colon - 1] != "?" and parameter[0] != ".":
                self.snapshot.requirements[name] = subject
        if signature[end:]:
            Walk(self.snapshot, is_input=False).add_type(f"{subject} result", signature[end + 1 :])

    def add_type(self, subject: str, tokens: Tokens) -> None:
        for alternative in split(tokens, "|"):
            if "{" in alternative:
                start = alternative.index("{")
                end = group_end(alternative, start)
                self.add_members(subject, alternative[start + 1 : end - 1])
                alternative = [*alternative[:start], "{}", *alternative[end:]]
            self.promise(subject, spaced(alternative))
