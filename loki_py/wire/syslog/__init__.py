"""Syslog on the wire.

`frames` finds the messages in a stream, and `messages` parses them.
"""
