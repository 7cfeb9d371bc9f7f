"""Merge what was flushed into few large packs, a tenant's day at a time.

Reading order: `merge`, `plan`; what does I/O: `output`, `day`, `cleaning`. `jobs` is
done in the process that `process` starts; `days` says what is due for a day, `service`
looks after all days.
"""
