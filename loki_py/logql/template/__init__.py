"""Go text/template for line_format and label_format.

Reading order: `template` (the entry point), `lexer`, `nodes`, `parser`,
`bounds` (output limits), `values`, `signatures`, `builtins`,
`functions`, `strings`, `replacing` (regular expressions), `utf8`, `numbers`, `printf`,
`gotime`, `methods` (of times), `errors`.
"""
