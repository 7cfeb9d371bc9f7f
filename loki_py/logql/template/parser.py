"""Parse template source into a tree; the errors are Go's."""

import re
from collections.abc import Container, Iterator
from contextlib import suppress

from loki_py.logql.literals import QUOTED_PREFIX, TextInvalid, parse_float, unquote
from loki_py.logql.template import nodes
from loki_py.logql.template.errors import TemplateInvalid
from loki_py.logql.template.lexer import TemplateLexer, TemplateToken

DEPTH_MAX = 60
"""How deep parentheses and control structures may nest."""

_OPERANDS = {
    "bool", "char_constant", ".", "field", "identifier", "number",
    "nil", "string", "variable", "(",
}  # fmt: skip
_BLOCK_ENDS = {"end", "else"}


def parse_template(source: str, *, name: str, functions: Container[str]) -> nodes.Tree:
    """Return the tree of a template that calls only these functions.

    Raises: TemplateInvalid.
    """
    try:
        source.encode()
    except UnicodeEncodeError:
        raise TemplateInvalid(f"template: {name}: invalid UTF-8 encoding") from None
    return _Parser(source, name, functions).tree()


class _Parser:
    def __init__(self, source: str, name: str, functions: Container[str]) -> None:
        self._source = source
        self._name = name
        self._functions = functions
        self._items: Iterator[TemplateToken] = TemplateLexer(source).items()
        self._ahead: list[TemplateToken] = []
        self._last = TemplateToken("EOF", "", 0, 1)
        self._variables = ["$"]
        self._ranges = 0
        self._depth = 0
        self._definitions: dict[str, tuple[nodes.Node, ...]] = {}

    def tree(self) -> nodes.Tree:
        body, end = self._list()
        if end is not None:
            raise self._error(f"unexpected {{{{{end.text}}}}}")
        return nodes.Tree(self._name, self._source, body, self._definitions)

    # Reading tokens. Spaces are tokens too, because they separate operands.

    def _next(self) -> TemplateToken:
        self._last = self._ahead.pop() if self._ahead else next(self._items)
        return self._last

    def _back(self, item: TemplateToken) -> None:
        self._ahead.append(item)

    def _next_non_space(self) -> TemplateToken:
        item = self._next()
        while item.kind == "space":
            item = self._next()
        return item

    def _peek_non_space(self) -> TemplateToken:
        item = self._next_non_space()
        self._back(item)
        return item

    def _error(self, message: str) -> TemplateInvalid:
        return TemplateInvalid(f"template: {self._name}:{self._last.line}: {message}")

    def _unexpected(self, item: TemplateToken, where: str) -> TemplateInvalid:
        if item.kind == "error":
            return self._error(item.text)
        return self._error(f"unexpected {item} in {where}")

    def _expect(self, kind: str, where: str) -> TemplateToken:
        item = self._next_non_space()
        if item.kind != kind:
            raise self._unexpected(item, where)
        return item

    def _deeper(self) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise self._error(f"nests deeper than {DEPTH_MAX} levels")

    # Lists of nodes.

    def _list(self) -> tuple[tuple[nodes.Node, ...], TemplateToken | None]:
        """Return nodes up to the source's end, or up to `end` or `else`."""
        found: list[nodes.Node] = []
        while (item := self._next()).kind != "EOF":
            if item.kind == "text":
                found.append(nodes.Text(item.text))
                continue
            if item.kind != "{{":
                raise self._unexpected(item, "input")
            word = self._next_non_space()
            if word.text in _BLOCK_ENDS:
                return tuple(found), word
            if word.kind == "keyword":
                node = self._keyword(word)
                found.extend([] if node is None else [node])
            else:
                self._back(word)
                found.append(nodes.Action(self._pipeline("command")))
        return tuple(found), None

    def _block(self) -> tuple[tuple[nodes.Node, ...], TemplateToken]:
        body, end = self._list()
        if end is None:
            raise self._error("unexpected EOF")
        return body, end

    def _keyword(self, word: TemplateToken) -> nodes.Node | None:
        if word.text in {"if", "with", "range"}:
            return self._control(word.text)
        if word.text in {"break", "continue"}:
            self._expect("}}", f"{{{{{word.text}}}}}")
            if not self._ranges:
                raise self._error(f"{{{{{word.text}}}}} outside {{{{range}}}}")
            return nodes.Jump(word.text)
        if word.text == "define":
            if self._depth:
                raise self._unexpected(word, "command")
            name = self._template_name("define clause")
            self._expect("}}", "define clause")
            self._definitions[name] = self._defined("define clause")
            return None
        name = self._template_name(f"{word.text} clause")
        if word.text == "block":
            pipe = self._pipeline("block clause")
            self._definitions[name] = self._defined("block clause")
            return nodes.Call(word.at, name, pipe)
        if self._peek_non_space().kind == "}}":
            self._next_non_space()
            return nodes.Call(word.at, name)
        return nodes.Call(word.at, name, self._pipeline("template clause"))

    def _template_name(self, where: str) -> str:
        return self._string(self._expect("string", where))

    def _defined(self, where: str) -> tuple[nodes.Node, ...]:
        variables, self._variables = self._variables, ["$"]
        self._deeper()
        body, end = self._block()
        self._depth -= 1
        self._variables = variables
        if end.text != "end":
            raise self._error(f"unexpected {{{{else}}}} in {where}")
        self._expect("}}", "end")
        return body

    def _control(self, kind: str) -> nodes.Branch:
        self._deeper()
        known = len(self._variables)
        pipe = self._pipeline(kind)
        self._ranges += kind == "range"
        body, end = self._block()
        self._ranges -= kind == "range"
        otherwise: tuple[nodes.Node, ...] = ()
        if end.text == "else":
            otherwise = self._otherwise(kind)
        else:
            self._expect("}}", "end")
        del self._variables[known:]
        self._depth -= 1
        return nodes.Branch(kind, pipe, body, otherwise)

    def _otherwise(self, kind: str) -> tuple[nodes.Node, ...]:
        word = self._next_non_space()
        if word.text == kind and kind in {"if", "with"}:
            # `else if` shares the `end` of the outer `if`.
            return (self._control(kind),)
        if word.kind != "}}":
            raise self._unexpected(word, "else")
        body, end = self._block()
        if end.text != "end":
            raise self._error(f"expected end; found {{{{{end.text}}}}}")
        self._expect("}}", "end")
        return body

    # Pipelines.

    def _pipeline(self, where: str, end: str = "}}") -> nodes.Pipe:
        self._deeper()
        at = self._peek_non_space().at
        variables, assigns = self._declarations(where)
        commands: list[nodes.Command] = []
        while (item := self._next_non_space()).kind != end:
            if item.kind not in _OPERANDS:
                raise self._unexpected(item, where)
            self._back(item)
            commands.append(self._command())
        if not commands:
            raise self._error(f"missing value for {where}")
        for stage, command in enumerate(commands[1:], start=2):
            if _is_plain(command.operands[0]):
                raise self._error(f"non executable command in pipeline stage {stage}")
        if not assigns:
            self._variables.extend(variables)
        self._depth -= 1
        return nodes.Pipe(at, tuple(commands), variables, assigns)

    def _declarations(self, where: str) -> tuple[tuple[str, ...], bool]:
        names: list[str] = []
        while True:
            variable = self._peek_non_space()
            if variable.kind != "variable":
                return tuple(names), False
            self._next_non_space()
            after = self._next()
            non_space = after if after.kind != "space" else self._next_non_space()
            if non_space.kind in {"=", ":="}:
                names.append(variable.text)
                return tuple(names), non_space.kind == "="
            if non_space.kind != ",":
                self._back(non_space)
                if after is not non_space:
                    self._back(after)
                self._back(variable)
                return tuple(names), False
            names.append(variable.text)
            if where != "range" or len(names) > 1:
                raise self._error(f"too many declarations in {where}")
            if self._peek_non_space().kind != "variable":
                raise self._error("range can only initialize variables")

    def _command(self) -> nodes.Command:
        at = self._peek_non_space().at
        operands: list[nodes.Operand] = []
        while True:
            operand = self._operand()
            if operand is not None:
                operands.append(operand)
            item = self._next()
            if item.kind == "space":
                continue
            if item.kind in {"}}", ")"}:
                self._back(item)
            elif item.kind != "|":
                raise self._unexpected(item, "operand")
            break
        if not operands:
            raise self._error("empty command")
        return nodes.Command(at, tuple(operands))

    def _operand(self) -> nodes.Operand | None:
        operand = self._term()
        if operand is None:
            return None
        fields: list[TemplateToken] = []
        while (item := self._next()).kind == "field":
            fields.append(item)
        self._back(item)
        if not fields:
            return operand
        at, names = fields[0].at, [each.text[1:] for each in fields]
        if isinstance(operand, nodes.Path):
            return nodes.Path(at, operand.operand, (*operand.names, *names))
        if _is_plain(operand):
            shown = str(operand).replace('"', '\\"')
            raise self._error(f'unexpected . after term "{shown}"')
        return nodes.Path(at, operand, tuple(names))

    def _term(self) -> nodes.Operand | None:  # noqa: C901 - one case per kind of item
        item = self._next_non_space()
        match item.kind:
            case "identifier":
                if item.text not in self._functions:
                    raise self._error(f'function "{item.text}" not defined')
                return nodes.Function(item.at, item.text)
            case ".":
                return nodes.Variable(item.at, ".")
            case "nil":
                return nodes.Constant(item.at, "nil", None)
            case "variable":
                if item.text not in self._variables:
                    raise self._error(f'undefined variable "{item.text}"')
                return nodes.Variable(item.at, item.text)
            case "field":
                dot = nodes.Variable(item.at, ".")
                return nodes.Path(item.at, dot, (item.text[1:],))
            case "bool":
                return nodes.Constant(item.at, item.text, item.text == "true")
            case "number" | "char_constant":
                return self._number(item)
            case "string":
                return nodes.Constant(item.at, item.text, self._string(item))
            case "(":
                return self._pipeline("parenthesized pipeline", ")")
            case _:
                self._back(item)
                return None

    def _string(self, item: TemplateToken) -> str:
        literal = item.text
        if literal[0] == '"':
            prefix = QUOTED_PREFIX.match(literal)
            if prefix is None or prefix.end() != len(literal) - 1:
                raise self._error("invalid syntax")
        try:
            return unquote(literal)
        except TextInvalid as error:
            raise self._error(str(error)) from None

    def _number(self, item: TemplateToken) -> nodes.Constant:
        at, text = item.at, item.text
        if item.kind == "char_constant":
            with suppress(TextInvalid):
                if len(char := unquote(text)) == 1:
                    return nodes.Constant(at, text, ord(char), ord(char), ord(char))
            raise self._error(f"malformed character constant: {text}")
        with suppress(ValueError, OverflowError):
            whole = int(text, 8 if re.fullmatch("[+-]?0[0-9]+", text) else 0)
            return nodes.Constant(at, text, whole, whole, float(whole))
        with suppress(TextInvalid):
            real = parse_float(text.replace("_", ""))
            as_int = int(real) if real.is_integer() else None
            return nodes.Constant(at, text, real, as_int, real)
        raise self._error(f'illegal number syntax: "{text}"')


def _is_plain(operand: nodes.Operand) -> bool:
    """Return whether an operand is a constant or `.`."""
    return isinstance(operand, nodes.Constant) or (
        isinstance(operand, nodes.Variable) and operand.name == "."
    )
