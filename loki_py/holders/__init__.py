"""Who may have unflushed entries, so that a query knows whom it needs.

Read docs/internals/holders.md first.

What is recorded: `desc` has holders and repair markers, `encoding` their stored form,
and `keys` changes them in etcd. `claims` adds whose entries a holder has.

A querier's side: `ring` joins the members with a `mirror` of these keys, and `stamps`
detect an outdated mirror. `read_quorum` decides whether a read is complete, and
`affected` lists the tenants for which it is not.

An ingester's side: `own` maintains its key, which names its `disk_id`. The disk also
has a `history`, in `history_files`. After a loss, the `repairer` follows the rules of
`repairs`.
"""
