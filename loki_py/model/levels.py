"""Which values of `detected_level` mean that a line is an error."""

DETECTED_LEVEL = "detected_level"

ERROR_LEVELS = "(?i)(err|crit|fatal|alert|emerg|panic|severe).*"
"""A regular expression. A level that a sender puts into a label is stored as it is, so
the normalized names are not enough. `ui/levels.js` has the same expression."""
