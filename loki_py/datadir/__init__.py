"""The data directory of a process.

It has a `lock`, private `permissions`, and the id of its `installation`. `volumes`
notices a folder that is not mounted, and `store_record` another object store.
`former_store` finds objects where earlier releases put them. `containers` chooses among
the folders of the image.
"""
