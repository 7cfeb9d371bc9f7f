"""Go text/template as line_format and label_format have it.

Reading order: `template` (the entry), `lexer`, `nodes`, `parser`,
`bounds` (how much may be made), `values`, `signatures`, `builtins`,
`functions`, `strings`, `replacing` (regular expressions), `utf8`, `numbers`, `printf`,
`gotime`, `methods` (of times), `errors`.
"""
