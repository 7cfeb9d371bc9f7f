"""Loops that numpy and Arrow cannot do in one pass, written in C.

Reading order: `sandbox`, `bytes.h`, `json.h`, `proto.h`, `thrift.h`, `fields.h`,
`shapes.h`, then the kernels. Each C file names the Python module that calls it.
"""
