"""The query language: text to syntax tree, tree to text, tree to results.

Reading order: `ast`; `literals`, `lexer`, `cursor`, `parser` with its parts
`parser_metric` and `parser_log`; `regexps`, `patterns` (syntax inside strings),
`checks`, `empty_filters`, `empty_alternatives`, `required_strings`, `prefilter`;
`printer`; `template`; then `plan`, `query_spec`, `traits`, `row_test`, `field_table`,
`stages`, `messages`, `shapes` and `exec`.
"""
